#!/usr/bin/env bash
# fetch.sh TOOLS NAME...: gets the programs that tests and checks need, into TOOLS/bin. It needs no root.
# If one cannot be had, it continues with the others and fails at the end.
set -euo pipefail

usage='usage: fetch.sh TOOLS NAME...'
mkdir -p "${1:?$usage}/bin"
tools=$(CDPATH='' cd "$1" && pwd -P)
here=$(dirname "${BASH_SOURCE[0]}")
# The applications with real instrumentation, relative to this directory.
libraries=../../integration/libraries
export PATH=$tools/bin:$PATH

# Gets a pinned version from conda-forge. Without micromamba, any version on this machine will do.
conda() { # PROGRAM PACKAGE VERSION
  local prefix=$tools/$2-$3
  if [ ! -x "$prefix/bin/$1" ] && command -v micromamba >/dev/null; then
    echo "fetching $1 $3"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "$2=$3" >/dev/null
  fi
  [ ! -x "$prefix/bin/$1" ] || ln -sf "$prefix/bin/$1" "$tools/bin/$1"
  command -v "$1" >/dev/null
}

# Builds a tool unless this version is there. Without optimization it takes a third of the time. The tools share
# their dependencies.
built() { # CRATE VERSION
  [[ $("$1" --version 2>/dev/null) == *"$2"* ]] ||
    CARGO_TARGET_DIR=$tools/build CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0 \
      cargo install --locked --debug --force --root "$tools" "$1@$2"
}

cargo_tool() { # CRATE VERSION
  conda "$1" "$1" "$2" || true
  built "$1" "$2"
}

# Takes the programs of this machine if it has them all.
debian() { # PACKAGE PROGRAM...
  type -P "${@:2}" >/dev/null && return
  echo "fetching $1"
  "$here/fetch-debian-package.sh" "$tools" "$@"
}

java_agent() { # VERSION
  local jar=opentelemetry-javaagent-$1.jar
  if [ ! -e "$tools/$jar" ]; then
    command -v mvn >/dev/null || return
    echo "fetching the Java agent $1"
    mvn --batch-mode --quiet dependency:copy -DoutputDirectory="$tools" \
      -Dartifact="io.opentelemetry.javaagent:opentelemetry-javaagent:$1" || return
  fi
  ln -sf "$jar" "$tools/opentelemetry-javaagent.jar"
}

# Copies the jars that pom.xml in the directory PROJECT lists, with their dependencies.
jars() { # NAME PROJECT
  local directory
  directory=$tools/$1-$(sha256sum <"$here/$2/pom.xml" | cut -c 1-12)
  if [ ! -d "$directory" ]; then
    command -v mvn >/dev/null || return
    echo "fetching $1"
    mvn --batch-mode --quiet --file "$here/$2/pom.xml" dependency:copy-dependencies \
      -DoutputDirectory="$directory.partial" || return
    mv "$directory.partial" "$directory"
  fi
  ln -sfn "$directory" "$tools/$1"
}

# Builds the tool of the Go module in the directory MODULE, whose go.sum pins all sources. Prometheus' service discovery
# for clouds is left out, to save build time.
go_tool() { # NAME MODULE [GO_FLAG...]
  local program
  program=$tools/$1-$(cat "$here/$2"/* | sha256sum | cut -c 1-12)
  if [ ! -x "$program" ]; then
    command -v go >/dev/null || return
    echo "building $1"
    go -C "$here/$2" build -buildvcs=false -tags remove_all_sd "${@:3}" -ldflags '-s -w' -o "$program" tool || return
  fi
  ln -sf "$program" "$tools/$1"
}

fetch() {
  case $1 in
    actionlint) conda actionlint actionlint 1.7.12 ;;
    cargo-audit) cargo_tool cargo-audit 0.22.1 ;;
    cargo-deny) cargo_tool cargo-deny 0.19.0 ;;
    cargo-hakari) built cargo-hakari 0.9.39 ;;
    cargo-nextest) cargo_tool cargo-nextest 0.9.132 ;;
    # It must have the version of the library.
    gungraun-runner) built "$1" "$(sed -n '/^name = "gungraun"$/{n;s/version = "\(.*\)"/\1/p}' "$here/../../Cargo.lock")" ;;
    helm) conda helm kubernetes-helm 4.2.0 ;;
    etcd) conda etcd etcd 3.4.16 ;;
    kubectl) conda kubectl kubernetes-client 1.34.3 ;;
    kube-apiserver | kube-controller-manager | kube-scheduler) conda "$1" kubernetes-server 1.34.3 ;;
    shellcheck) conda shellcheck shellcheck 0.11.0 || debian shellcheck shellcheck ;;
    seaweedfs) conda weed seaweedfs 4.18 ;;
    oauth2-proxy) conda oauth2-proxy oauth2-proxy 7.15.1 ;;
    chromium | curl | faketime | jq | nginx | rpm | skopeo | slowhttptest | umoci | victoria-metrics) debian "$1" "$1" ;;
    h2load) debian nghttp2-client h2load ;;
    ip) debian iproute2 ip ss ;;
    nft) debian nftables nft ;;
    prometheus | promtool) command -v "$1" >/dev/null || debian prometheus prometheus promtool ;;
    # Tests do without optimization, which saves build time. Benchmarks must not.
    otelcol | prometheus3) go_tool "$1" "$1" -gcflags 'all=-N -l' ;;
    # Cortex's makers build it with these tags. It casts labels in a way that needs `slicelabels`.
    cortex) go_tool "$1" "$1" -gcflags 'all=-N -l' -tags netgo,slicelabels ;;
    otelcol-optimized) go_tool "$1" otelcol ;;
    java-agent) java_agent 2.34.0 ;;
    kafka) jars "$1" "$1" ;;
    libraries-java-agent | libraries-spring-boot) jars "$1" "$libraries/${1#libraries-}" ;;
    libraries-go) go_tool "$1" "$libraries/go" -gcflags 'all=-N -l' ;;
    *)
      echo "fetch.sh does not know $1" >&2
      exit 2
      ;;
  esac
}

failed=()
for name in "${@:2}"; do
  fetch "$name" || failed+=("$name")
done
if [ ${#failed[@]} -gt 0 ]; then
  echo "cannot get: ${failed[*]}. docs/internals/testing.md says where each comes from." >&2
  exit 1
fi
