#!/usr/bin/env bash
# package.sh NAME GLIBC PROGRAM...: packs programs with their configuration and documentation as
# dist/NAME.tar.gz, with its checksum beside it. Fails if one of them needs a newer glibc, or lacks full RELRO.
set -euo pipefail
name=$1 glibc=$2
shift 2

cd "$(dirname "${BASH_SOURCE[0]}")/.."
source operations/packages/programs.sh
needs=$(needed_glibc "$@")
newest=$(printf '%s\n' "$needs" "$glibc" | sort -V | tail -n 1)
[ "$newest" = "$glibc" ] || fail "the programs need glibc $needs, and are to run with $glibc"
for program in "$@"; do
  [[ $(readelf --wide --segments --dynamic "$program") == *GNU_RELRO*BIND_NOW* ]] ||
    fail "$program lacks full RELRO: link it with -z relro -z now"
done

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir -p "$stage/$name/bin" dist
cp "$@" "$stage/$name/bin"
cp -r operations/systemd "$stage/$name"
write_manuals "$stage/$name/share" zsh/site-functions "$stage/$name"/bin/*
write_licenses "$stage/$name" "${@##*/}"
# The pages that the README links to, and the files that they cite.
xargs --arg-file=operations/packages/documents.txt cp -r --parents --target-directory="$stage/$name"
tar --create --gzip --file "dist/$name.tar.gz" --sort=name --owner=0 --group=0 --numeric-owner \
  --directory "$stage" "$name"
write_checksum "dist/$name.tar.gz"
ls -l "dist/$name.tar.gz"
