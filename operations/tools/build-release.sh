#!/usr/bin/env bash
# build-release.sh TOOLS TARGET_DIRECTORY RELEASE: builds the server of a release (its commit) for the upgrade tests,
# as TOOLS/releases/RELEASE/spanmill.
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
# With the same version number, cargo would confuse its crates with the current ones. With the current profiles, all
# releases share their dependencies.
sed -i "/^version = /s/\"\$/-release$commit\"/; /^\[profile.dev/,\$d" Cargo.toml
sed -n '/^\[profile.dev/,$p' "$repository/Cargo.toml" >>Cargo.toml
# The large crates of a release are not optimized. That would double the build, and upgrade tests need no speed.
sed '/opt-level = 1/d' "$repository/.cargo/optimized.toml" >optimized.toml
# The program must still report the version that its users have: nodes compare their settings if their versions are equal.
grep -rlZF --include='*.rs' 'env!("CARGO_PKG_VERSION")' cmd pkg |
  xargs -0 sed -i "s/env!(\"CARGO_PKG_VERSION\")/\"$version\"/g"
cargo update --quiet --workspace
SPANMILL_COMMIT=$commit cargo build --locked --config optimized.toml --target-dir "$target" --package spanmill
mv "$target/debug/spanmill" "$release/spanmill"
rm -rf "$release/source"
