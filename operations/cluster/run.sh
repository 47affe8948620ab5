#!/usr/bin/env bash
# Starts a cluster on this machine: distributors and generators, each on its own loopback address, a
# Prometheus that receives their metrics, and spangen, which sends the traces of three tenants. Ctrl-C
# stops everything and prints spangen's reports.
#
#     operations/cluster/run.sh [--distributors N] [--generators N] [--rate SPANS] [--dir DIR]
#
# Defaults: 2 distributors, 3 generators, 2000 spans per second in all, and a temporary directory that
# is removed at the end unless something failed. A start with the same DIR continues with its settings
# and data. SPANMILL_BIN_DIR is the directory of spanmill, spanmillctl and spangen;
# SPANMILL_PROMETHEUS is the Prometheus program, by default from the PATH.
#
# Tested on Linux only. macOS needs an alias for each loopback address: see docs/get-started/install.md.
set -euo pipefail
# Gives each process its own group, so that Ctrl-C reaches only this script, which stops the others in
# order.
set -m

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
tenants=(acme globex initech)

fail() { # MESSAGE
  echo "$1" >&2
  exit 1
}

# Prints the value of an option, which must be a whole number.
number() { # OPTION VALUE MAX
  if ! [[ $2 =~ ^[1-9][0-9]{0,8}$ ]] || (($2 > $3)); then
    fail "$1 needs a number from 1 to $3, not '$2'"
  fi
  echo "$2"
}

responds() { # URL
  curl --silent --fail --noproxy '*' --output /dev/null --max-time 2 "$1"
}

distributors=2 generators=3 rate=2000 directory='' prometheus_address=127.0.0.10:9090
while [ $# -gt 0 ]; do
  case $1 in
    --distributors) distributors=$(number "$1" "${2:-}" 10) ;;
    --generators) generators=$(number "$1" "${2:-}" 234) ;;
    --rate) rate=$(number "$1" "${2:-}" 100000000) ;;
    --dir) directory=${2?--dir needs a directory} ;;
    *)
      sed -n '2,/^set/{/^set/d;s/^# \{0,1\}//;p;}' "${BASH_SOURCE[0]}" >&2
      [ "$1" != --help ] || exit 0
      exit 2
      ;;
  esac
  shift 2
done

binaries=${SPANMILL_BIN_DIR:?must be the directory of spanmill, spanmillctl and spangen}
binaries=$(cd "$binaries" && pwd)
prometheus=$(command -v "${SPANMILL_PROMETHEUS:-prometheus}") || fail "run.sh needs Prometheus: 'make cluster' fetches it"
[[ $prometheus == /* ]] || prometheus=$PWD/$prometheus

# The other cluster would answer the checks for readiness, and this script would stop it if they share a directory.
if responds "http://$prometheus_address/-/healthy"; then
  fail "$prometheus_address is in use: stop the other 'make cluster', or the Prometheus that listens on all addresses"
fi

is_temporary=
if [ -z "$directory" ]; then
  directory=$(mktemp -d "${TMPDIR:-/tmp}/spanmill-cluster.XXXXXX")
  is_temporary=yes
fi
mkdir -p "$directory"
# Without symbolic links, as `running` finds it in /proc.
directory=$(cd "$directory" && pwd -P)

# Distributors have the addresses from 127.0.0.11 on, generators from 127.0.0.21 on.
nodes=()
for ((n = 1; n <= distributors; n++)); do nodes+=("distributor-$n"); done
for ((n = 1; n <= generators; n++)); do nodes+=("generator-$n"); done
address_of() {
  case $1 in
    distributor-*) echo "127.0.0.$((10 + ${1#*-}))" ;;
    generator-*) echo "127.0.0.$((20 + ${1#*-}))" ;;
  esac
}
tenant_of() { # SENDER
  echo "${tenants[(${1#*-} - 1) % ${#tenants[@]}]}"
}

random() { head -c 32 /dev/urandom | base64; }
if [ ! -e "$directory/secrets" ]; then
  (umask 077 && cat >"$directory/secrets") <<SECRETS
export SPANMILL_GOSSIP_KEY='$(random)'
export SPANMILL_CLUSTER_SEED='$(random)'
export SPANMILL_NODE_TOKEN='$(random)'
SECRETS
fi

# These tokens are no secrets, so that the README can show them. All addresses are on loopback.
credential() { # NAME TENANTS ROLES
  local hash
  hash=$("$binaries/spanmillctl" hash-credential --token <<<"demo-$1")
  printf '  - name: %s\n    tenants: %s\n    roles: [%s]\n    bearer_hash: %s\n' "$@" "$hash"
}
if [ ! -e "$directory/credentials.yaml" ]; then
  {
    echo 'credentials:'
    credential operator '"*"' 'admin, read, spans, write'
    credential prometheus '"*"' read
    for tenant in "${tenants[@]}"; do credential "$tenant" "[$tenant]" 'admin, read, spans, write'; done
  } >"$directory/credentials.partial"
  mv "$directory/credentials.partial" "$directory/credentials.yaml"
fi
# A copy, because users and the deletion of a tenant edit it.
[ -e "$directory/overrides.yaml" ] || cp "$here/overrides.yaml" "$directory"

# Creates a directory for a program, with a script `start`, later also its log and process id. The script
# can be run by hand to start the program again.
write_start() { # NAME COMMAND...
  mkdir -p "$directory/$1"
  {
    echo '#!/usr/bin/env bash'
    printf 'cd %q\n' "$directory/$1"
    [ "${environment:-}" = '' ] || printf '%s\n' "$environment"
    echo 'echo $$ >pid'
    printf 'exec'
    printf ' %q' "${@:2}"
    echo ' >>log 2>&1'
  } >"$directory/$1/start"
  chmod +x "$directory/$1/start"
}

working_directory() { # PID
  if [ -d /proc/self ]; then
    readlink "/proc/$1/cwd"
  else
    lsof -a -p "$1" -d cwd -Fn | sed -n 's/^n//p'
  fi
}

# Prints the process id of a program that is running, and fails otherwise.
running() { # NAME
  local pid
  pid=$(cat "$directory/$1/pid" 2>/dev/null) || return 1
  [ "$(working_directory "$pid" 2>/dev/null)" = "$directory/$1" ] && echo "$pid"
}

# The other cluster's Prometheus may be stopped or slow.
for name in prometheus "${nodes[@]}"; do
  ! running "$name" >/dev/null || fail "$directory is in use by $name: stop the other 'make cluster'"
done

# Stops programs together and waits for them. shutdown_deadline is 30 s; this allows five more.
end() { # SIGNAL NAME...
  local name pid waited
  for name in "${@:2}"; do
    pid=$(running "$name") && kill "-$1" "$pid"
  done
  for name in "${@:2}"; do
    for ((waited = 0; waited < 350; waited++)); do
      running "$name" >/dev/null || break
      sleep 0.1
    done
    if pid=$(running "$name"); then
      echo "$name does not stop and is killed; see $directory/$name/log" >&2
      kill -KILL "$pid"
      failed=yes
    fi
  done
}

failed=yes
senders=()
sleeping=''
finish() {
  # The programs must also be stopped if the terminal is closed, and nothing can be printed.
  set +e
  trap '' HUP INT PIPE TERM
  trap - EXIT
  # It would keep the output open for whatever reads it.
  [ -z "$sleeping" ] || { kill "$sleeping" && wait "$sleeping"; } 2>/dev/null
  echo
  echo "stopping spangen, distributors, generators and Prometheus"
  # SIGINT makes spangen print its report.
  [ ${#senders[@]} -eq 0 ] || end INT "${senders[@]}"
  for role in distributor generator; do
    local of_role=()
    for name in "${nodes[@]}"; do
      [[ $name != "$role"-* ]] || of_role+=("$name")
    done
    [ ${#of_role[@]} -eq 0 ] || end TERM "${of_role[@]}"
  done
  end TERM prometheus
  for name in "${senders[@]}"; do
    echo
    echo "$name ($(tenant_of "$name")):"
    tail -n 12 "$directory/$name/log"
  done
  if [ -n "$is_temporary" ] && [ -z "$failed" ]; then
    rm -rf "$directory"
  else
    echo "logs and data are in $directory"
  fi
}
trap finish EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM

targets=$(for name in "${nodes[@]}"; do printf "'%s:3200'," "$(address_of "$name")"; done)
mkdir -p "$directory/prometheus"
cat >"$directory/prometheus/prometheus.yml" <<CONFIG
global: {scrape_interval: 5s}
rule_files: ['$here/../prometheus/alerts.yaml']
scrape_configs:
  - job_name: spanmill
    authorization: {type: Bearer, credentials: demo-prometheus}
    static_configs: [{targets: [${targets%,}]}]
CONFIG

# Debian's Prometheus reads its pages from files, which it does not find if the package was only unpacked
# (operations/tools/fetch-debian-package.sh). Each script that they link to is either unpacked too, or installed.
unpacked=$(dirname "$prometheus")/../prometheus web=/usr/share/prometheus/web assets=''
if [ -d "$unpacked$web" ]; then
  rm -rf "$directory/prometheus/web"
  cp -R "$unpacked$web" "$directory/prometheus/web"
  find "$unpacked$web" -type l -printf '%P %l\n' | while read -r link target; do
    target=$(realpath --canonicalize-missing --no-symlinks "$web/$(dirname "$link")/$target")
    [ ! -e "$unpacked$target" ] || target=$unpacked$target
    ln -sfn "$target" "$directory/prometheus/web/$link"
  done
  assets=--web.local-assets=web
fi
environment=''
write_start prometheus "$prometheus" --config.file=prometheus.yml --storage.tsdb.path=data \
  --web.listen-address="$prometheus_address" --web.enable-remote-write-receiver \
  --enable-feature=exemplar-storage,native-histograms ${assets:+"$assets"}

for name in "${nodes[@]}"; do
  environment=". ../secrets
export SPANMILL_ADDRESS=$(address_of "$name")
export SPANMILL_JOIN=$(address_of "${nodes[0]}"):7946
export SPANMILL_ZONE=zone-${name#*-} SPANMILL_INSTANCE=$name
export SPANMILL_REMOTE_WRITE=http://$prometheus_address/api/v1/write"
  write_start "$name" "$binaries/spanmill" --target="${name%-*}" \
    --config.file="$here/spanmill.yaml" --config.expand-env
done

# Each tenant sends, and each distributor receives.
count=$((distributors > ${#tenants[@]} ? distributors : ${#tenants[@]}))
for ((n = 1; n <= count; n++)); do
  senders+=("spangen-$n")
  environment="export SPANMILL_TOKEN=demo-$(tenant_of "spangen-$n")"
  # With a fixed seed, a second start would repeat the ids of stored traces. Distributors close a connection after
  # about a minute, so spangen retries as SDKs do.
  write_start "spangen-$n" "$binaries/spangen" --endpoint "http://$(address_of "${nodes[(n - 1) % distributors]}"):4317" \
    --rate "$((rate / count)).$((10 * rate / count % 10))" --seed "$(date +%s)$n" --retry-unknown --quiet
done

start() { # NAME
  if running "$1" >/dev/null; then
    fail "$1 is already running in $directory"
  fi
  rm -f "$directory/$1/pid"
  "$directory/$1/start" &
  # Keeps the shell from reporting its exit.
  disown
}

# Waits until a URL returns success. Exits if the program has stopped.
ready() { # NAME URL
  local waited
  for ((waited = 0; waited < 600; waited++)); do
    responds "$2" && return
    if ((waited > 10)) && ! running "$1" >/dev/null; then
      echo "$1 has stopped:" >&2
      tail -n 15 "$directory/$1/log" >&2
      exit 1
    fi
    sleep 0.1
  done
  fail "$1 is not ready after a minute; see $directory/$1/log"
}

start prometheus
# Generators with saved series send at once, and would report a failing destination.
ready prometheus "http://$prometheus_address/-/ready"
for name in "${nodes[@]}"; do start "$name"; done
for name in "${nodes[@]}"; do ready "$name" "http://$(address_of "$name"):3200/ready"; done
for name in "${senders[@]}"; do start "$name"; done

grep -m 1 '^This is a quick build' "$directory/${nodes[0]}/log" || true
first=$(address_of "${nodes[0]}")
# Debian's Prometheus has only its classic pages.
pages=http://$prometheus_address/classic
responds "$pages/graph" || pages=http://$prometheus_address
query='sum%20by%20(tenant,%20http_route)%20(rate(traces_spanmetrics_calls_total%5B30s%5D))'
spanmillctl="SPANMILL_TOKEN=demo-operator $(printf %q "$binaries/spanmillctl") --url http://$first:3200"
quoted=$(printf %q "$directory")
cat <<WHERE

A cluster of $distributors distributors and $generators generators receives $rate spans per second.

$(printf '%-16s %-14s %s\n' NODE ADDRESS PID
for name in "${nodes[@]}"; do
  printf '%-16s %-14s %s\n' "$name" "$(address_of "$name")" "$(running "$name" || echo -)"
done)

Stop a node, look at the others, and start it again:
  kill \$(cat $quoted/generator-1/pid)       # -9 for a crash
  $spanmillctl ring
  $quoted/generator-1/start &

Three tenants start on two plans: acme on pro, globex and initech on free.
Sign in with the token demo-operator. A tenant's token sends its spans, and opens only its own pages:
demo-acme, demo-globex, demo-initech.

the tenants           http://$first:3200/tenants
what needs attention  http://$first:3200/attention
acme's service map    http://$first:3200/?tenant=acme
the cluster           http://$first:3200/cluster
metrics               $pages/graph?g0.expr=$query&g0.range_input=5m&g0.tab=0
alerts                $pages/alerts
send spans            $first:4317 (OTLP/gRPC), $first:4318 (OTLP/HTTP)
plans, logs, data     $directory

Give acme another label. Within a minute, the metrics show acme by route, and the others as before:
  $spanmillctl \\
    overrides set --tenant acme 'metrics_generator.processor.span_metrics.dimensions=[http.route]'

Ctrl-C stops everything.
WHERE

failed=
# Waits for a signal. It cannot wait for the nodes: one that was restarted by hand is no child of this shell.
while :; do
  sleep 3600 &
  sleeping=$!
  wait "$sleeping" || true
done
