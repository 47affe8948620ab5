#!/usr/bin/env bash
# run-tests.sh NEXTEST_ARGUMENT...: runs `cargo nextest run`, and lists the tests that were skipped because this
# machine lacks something (src/needs.rs). With CI set, these tests fail instead.
set -euo pipefail

# Queries run with niceness 10, to yield to the pushes of their process. Here they also yield to all other tests: they
# get a ninth of what a thread with niceness 0 gets, but a third beside niceness 5. More is not possible, because
# spanmill sets 5 for writing blocks, and only root may lower a niceness.
[ "$(nice)" -ge 5 ] || renice 5 -p $$ >/dev/null

if [ -n "${CI:-}" ]; then
  output=$(mktemp)
  trap 'rm -f "$output"' EXIT
  status=0
  cargo nextest run "$@" 2>&1 | tee "$output" || status=$?
  # A CI system may keep only the end of the output, and the logs of a failed test are long.
  [ "$status" -eq 0 ] || grep -a -m 2 -A 4 -E '^ *Error: |panicked at' "$output" | cut -c 1-300 || true
  # A Python traceback has its reason at the end.
  [ "$status" -eq 0 ] || grep -a -m 2 -A 2 -E '^ *[A-Za-z_.]+Error: ' "$output" | cut -c 1-300 || true
  exit "$status"
fi

SPANMILL_TEST_RESULTS=$(mktemp -d)
export SPANMILL_TEST_RESULTS
trap 'rm -rf "$SPANMILL_TEST_RESULTS"' EXIT
touch "$SPANMILL_TEST_RESULTS"/{passed,skipped}

# nextest cannot skip a test that has started, so a runner does it: https://nexte.st/docs/features/target-runners/
host=$(rustc -vV | sed -n 's/^host: //p' | tr '[:lower:]-' '[:upper:]_')
# The runner is found by the PATH, because the variable cannot have a path with spaces.
here=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
status=0
env PATH="$PATH:$here" "CARGO_TARGET_${host}_RUNNER=run-or-skip.sh" cargo nextest run "$@" || status=$?

skipped=$(wc -l <"$SPANMILL_TEST_RESULTS/skipped")
if [ "$skipped" -gt 0 ]; then
  echo
  echo "Skipped, although nextest shows them as passed:"
  sort "$SPANMILL_TEST_RESULTS/skipped" | awk -F '\t' '$1 != reason { reason = $1; print "\n  " reason } { print "    " $2 }'
  echo
fi
[ "$status" -ne 0 ] || echo "$(wc -l <"$SPANMILL_TEST_RESULTS/passed") passed, 0 failed, $skipped skipped"
exit "$status"
