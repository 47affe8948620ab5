#!/usr/bin/env bash
# build-release.sh TOOLS TARGET_DIRECTORY RELEASE: builds the server of a release (its commit) for the upgrade tests,
# as TOOLS/releases/RELEASE/spanmill. It shares the dependencies in the target directory with the current version.
set -euo pipefail

usage='usage: build-release.sh TOOLS TARGET_DIRECTORY RELEASE'
name=${3:?$usage}
release=$(realpath --canonicalize-missing "$1/releases/$name")
target=$(realpath --canonicalize-missing "$2")
repository=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")

if ! commit=$(git -C "$repository" rev-parse --quiet --verify --short=8 "$name^{commit}"); then
  [ -x "$release/spanmill" ] ||
    echo "this clone lacks the release $name, so its upgrade tests are skipped: run \`git fetch --unshallow\`" >&2
  exit 0
fi
version=$(git -C "$repository" show "$commit:Cargo.toml" | sed -n 's/^version = "\(.*\)"$/\1/p')
if [ -x "$release/spanmill" ] && [[ $("$release/spanmill" --version) == "spanmill, version $version (commit: "* ]]; then
  exit 0
fi

mkdir -p "$release/source"
git -C "$repository" archive "$commit" | tar -x -C "$release/source"
cd "$release/source"
# With the same version number, cargo would confuse its crates with the current ones. With the current profiles,
# and together with the tests below, the dependencies are those that the tests have built.
sed -i "/^version = /s/\"\$/-release$commit\"/; /^\[profile.dev/,\$d" Cargo.toml
# The large crates of a release are not optimized. That would double the build, and upgrade tests need no speed.
sed -n '/^spanmill-.*opt-level = 1/d; /^\[profile.dev/,$p' "$repository/Cargo.toml" >>Cargo.toml
# The program must still report the version that its users have: nodes compare their settings if their versions are equal.
grep -rlZF --include='*.rs' 'env!("CARGO_PKG_VERSION")' cmd pkg |
  xargs -0 sed -i "s/env!(\"CARGO_PKG_VERSION\")/\"$version\"/g"
cargo update --quiet --workspace
tests=()
[ ! -e pkg/otlp/tests/json_corpus.rs ] || tests+=(--test json_corpus)
[ ! -e pkg/proto/tests/generated.rs ] || tests+=(--test generated)
SPANMILL_COMMIT=$commit cargo build --locked --target-dir "$target" --workspace --bin spanmill "${tests[@]}"
mv "$target/debug/spanmill" "$release/spanmill"
rm -rf "$release/source"
