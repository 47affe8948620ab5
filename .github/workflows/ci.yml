name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_call:
    inputs:
      full:
        description: Run `make test-full` instead of `make ci`
        type: boolean

permissions:
  contents: read

# A new push to a pull request ends the run for the previous one.
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.full && 360 || 180 }}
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

      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The upgrade tests build the releases from the history.
          fetch-depth: ${{ inputs.full && '0' || '1' }}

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

      - if: inputs.full
        uses: actions/setup-go@v6
        with:
          go-version-file: operations/tools/prometheus3/go.mod
          cache: false

      - if: inputs.full
        run: apt-get install --yes --no-install-recommends lintian

      # A checkout makes all sources look new, so only dependencies and fetched programs are reused. Without
      # `restore-keys`, the output of earlier dependencies does not pile up.
      - uses: actions/cache@v5
        with:
          key: ${{ inputs.full && 'full' || 'ci' }}-${{ runner.arch }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.toml', 'Cargo.lock', '.cargo/*', 'operations/tools/**') }}
          path: |
            /usr/local/cargo/registry
            target

      - run: make ${{ inputs.full && 'test-full' || 'ci' }}
        env:
          CARGO_INCREMENTAL: 0
