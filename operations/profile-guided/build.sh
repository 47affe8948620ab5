#!/usr/bin/env bash
# build.sh TARGET_DIRECTORY CARGO_ARGUMENT...: runs `cargo zigbuild` with profile-guided optimization. It builds
# instrumented programs, trains them if they have changed, and builds again with their profile.
# https://doc.rust-lang.org/rustc/profile-guided-optimization.html
set -euo pipefail
target=$1 instrumented=$1/instrumented
shift
host=$(rustc -vV | sed -n 's/^host: //p')
train=$(dirname "${BASH_SOURCE[0]}")/train.py
profile=$instrumented/spanmill.profdata

fail() {
  echo "$1 Add PGO=no to build slower programs without it." >&2
  exit 1
}

# The format of raw profiles changes with LLVM, so the tool must have the version that rustc uses.
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
[ -x "$profdata" ] || profdata=$instrumented/llvm-$llvm/bin/llvm-profdata
if [ ! -x "$profdata" ]; then
  command -v micromamba >/dev/null ||
    fail "Profile-guided optimization needs llvm-profdata: run \`rustup component add llvm-tools\`."
  micromamba create --yes --quiet --prefix "$instrumented/llvm-$llvm" --override-channels --channel conda-forge \
    "llvm-tools=$llvm"
fi

# zig cannot link the instrumentation.
RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-generate -Clinker=cc" \
  cargo zigbuild --target-dir "$instrumented" "$@" --bin spanmill --bin spangen

if [ "$instrumented/$host/dist/spanmill" -nt "$profile" ] || [ "$train" -nt "$profile" ]; then
  # Without this, cargo would keep dependencies that were built with the previous profile.
  rm -rf "$instrumented/raw" "$target/$host/dist"
  "$train" "$instrumented/$host/dist" "$instrumented/raw"
  "$profdata" merge --output "$profile" "$instrumented/raw"
fi

# LLVM would make code that the training does not run small and slow: TLS, JSON, Zipkin and more. These flags
# prevent that; 250 is its usual threshold at this level of optimization.
cold="-Cllvm-args=-pgso=false -Cllvm-args=-inlinecold-threshold=250 -Cllvm-args=-inline-cold-callsite-threshold=250"
RUSTFLAGS="${RUSTFLAGS:-} -Cprofile-use=$profile $cold" cargo zigbuild --target-dir "$target" "$@"

# The profile names functions with an id of their crate, which depends on features and on settings of cargo.
# rustc silently ignores a profile with other ids.
crate=$(ar t "$(ls -t "$target/$host"/dist/deps/libspanmill_app-*.rlib | head -n 1)" | grep -om 1 'spanmill_app\.[0-9a-f]*-cgu')
"$profdata" show --function="$crate" "$profile" | grep 'Functions shown: [1-9]' >/dev/null ||
  fail "The profile does not match the second build, so it had no effect."
