#!/usr/bin/env bash
# Starts spanmill with its defaults, and spangen, which sends the traces of a small web shop in which
# something breaks every few minutes. Ctrl-C stops both and removes their data.
#
# SPANMILL_BIN_DIR is the directory of spanmill and spangen.
set -euo pipefail
# Gives each process its own group, so that Ctrl-C reaches only this script, which stops them in order.
set -m

binaries=${SPANMILL_BIN_DIR:?must be the directory of spanmill and spangen}
binaries=$(cd "$binaries" && pwd)
page=http://127.0.0.1:3200/

directory=$(mktemp -d "${TMPDIR:-/tmp}/spanmill-demo.XXXXXX")
spanmill='' spangen=''
finish() {
  trap '' INT TERM
  trap - EXIT
  local pid
  for pid in $spangen $spanmill; do
    kill -TERM "$pid" 2>/dev/null || true
    wait "$pid" 2>/dev/null || true
  done
  rm -rf "$directory"
}
trap finish EXIT
trap 'echo; exit 130' INT
trap 'exit 143' TERM

fail() { # WHAT LOG
  echo "$1:" >&2
  tail -n 5 "$2" >&2
  exit 1
}

cd "$directory"
"$binaries/spanmill" >spanmill.out 2>spanmill.log &
spanmill=$!
until grep -q '^ready$' spanmill.out; do
  if ! kill -0 "$spanmill" 2>/dev/null; then
    # Shows only the reason, without the log before it. Usually another process uses one of the ports.
    grep '^spanmill: ' spanmill.log >reason || cp spanmill.log reason
    fail 'spanmill cannot start' reason
  fi
  sleep 0.1
done
grep '^This is a quick build' spanmill.out || true
"$binaries/spangen" --incidents 3m --incident 'errors in payments' --incident 'slow database' \
  --quiet >spangen.log 2>&1 &
spangen=$!

cat <<WHERE

  $page

The map shows a small web shop. After 15 seconds something breaks, and then every three
minutes: find out what. Ctrl-C stops the demo.
WHERE

# Waits until one of them stops, or for a signal.
wait -n "$spanmill" "$spangen" || true
if kill -0 "$spanmill" 2>/dev/null; then
  fail 'spangen has stopped' spangen.log
fi
fail 'spanmill has stopped' spanmill.log
