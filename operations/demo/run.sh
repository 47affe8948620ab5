#!/usr/bin/env bash
# Starts spanmill, and spangen, which sends the traces of a small web shop in which
# something breaks every few minutes. Ctrl-C stops both and removes their data.
#
# SPANMILL_BIN_DIR is the directory of spanmill and spangen.
set -euo pipefail
# Gives each process its own group, so that Ctrl-C reaches only this script, which stops them in order.
set -m

binaries=${SPANMILL_BIN_DIR:?must be the directory of spanmill and spangen}
binaries=$(cd "$binaries" && pwd)
page=http://127.0.0.1:3200/
demo=$(cd "$(dirname "$0")" && pwd)
# In seconds. The verdict needs two and a half healthy minutes. An incident lasts half of the interval.
first=160 interval=180
# In the order of the incidents in shop.yaml.
questions=(
  'Some orders fail. What do they have in common?'
  'Product pages are slow. Which statement needs an index?'
  'Nobody can buy anything. What has stopped?'
  'Some orders take seconds. Whose?'
)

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
"$binaries/spanmill" --config.file="$demo/spanmill.yaml" >spanmill.out 2>spanmill.log &
spanmill=$!
until grep -qs '^ready$' spanmill.out; do
  if ! kill -0 "$spanmill" 2>/dev/null; then
    # Shows only the reason, without the log before it. Usually another process uses one of the ports.
    grep '^spanmill: ' spanmill.log >reason || cp spanmill.log reason
    fail 'spanmill cannot start' reason
  fi
  sleep 0.1
done
grep -e '^This is a quick build' -e '^Recent spans are stored' spanmill.out || true
"$binaries/spangen" --topology "$demo/shop.yaml" --first-incident "${first}s" --incidents "${interval}s" \
  --quiet >spangen.log 2>&1 &
spangen=$!

cat <<WHERE

  $page

The map shows a small web shop. For two and a half minutes spanmill learns what is usual:
meanwhile, select a service and open one of its traces. Then something breaks every three
minutes, with four different causes. Ctrl-C stops the demo.

WHERE

# Announces the start and the end of each incident, until one of the processes stops.
SECONDS=0 changes=0
while kill -0 "$spanmill" 2>/dev/null && kill -0 "$spangen" 2>/dev/null; do
  if ((SECONDS >= first + changes * interval / 2)); then
    if ((changes % 2 == 0)); then
      echo "$(date +%T)  ${questions[changes / 2 % ${#questions[@]}]}"
      echo '          The map names the origin within about a minute. Then click "Why?".'
    else
      echo "$(date +%T)  Repaired. The problem ends within a minute, and stays listed below the map."
    fi
    changes=$((changes + 1))
  fi
  # In the foreground, sleep would get Ctrl-C instead of this script.
  sleep 1 &
  wait $!
done
if kill -0 "$spanmill" 2>/dev/null; then
  fail 'spangen has stopped' spangen.log
fi
fail 'spanmill has stopped' spanmill.log
