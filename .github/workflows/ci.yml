name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

# A new push to a pull request ends the run for the previous one.
concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # In CI, a test fails if it lacks something (docs/internals/testing.md). Some tests need root, and Chromium comes
    # only from Debian, so the job runs in a Debian container.
    container:
      image: rust:1-bookworm
      # Tests create network and mount namespaces, which Ubuntu 24.04 allows only with privileges. They also listen on
      # IPv6, and check that processes have ended, which needs an init process to reap them.
      options: --privileged --init --shm-size=1g --sysctl net.ipv6.conf.all.disable_ipv6=0
      volumes:
        - /usr/local/lib/android:/unused/android
        - /usr/share/dotnet:/unused/dotnet
    steps:
      # A runner may have only 14 GB free, for the build, the tools and the data of the tests.
      - name: Free disk space
        run: find /unused -mindepth 2 -delete

      # Only the upgrade tests of `make test-full` need the history, with `fetch-depth: 0`.
      - uses: actions/checkout@v5
        with:
          persist-credentials: false

      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none

      - name: Install what make does not fetch
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends default-jdk-headless maven python3-venv
          rustup toolchain install
          rustup component add clippy rustfmt
          # The checkout belongs to the runner's user, and the job runs as root.
          git config --system --add safe.directory "$GITHUB_WORKSPACE"

      # A checkout makes all sources look new, so only dependencies and fetched programs are reused. Without
      # `restore-keys`, the output of earlier dependencies does not pile up.
      - uses: actions/cache@v5
        with:
          key: ci-${{ runner.arch }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.toml', 'Cargo.lock', 'operations/tools/**') }}
          path: |
            /usr/local/cargo/registry
            target

      - run: make ci
