# All commands of the project. `make help` lists them.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Directories for build output and tools, and the pinned versions of these tools.
TARGET_DIR := $(or $(CARGO_TARGET_DIR),$(CURDIR)/target)
TOOLS      := $(or $(SPANMILL_TOOLS),$(TARGET_DIR)/tools)
VENV       := $(CURDIR)/.venv
NODE       := $(CURDIR)/integration/node
LOCKED     := $(if $(CI),--locked)

CARGO_AUDIT_VERSION   := 0.22.2
CARGO_DENY_VERSION    := 0.20.2
CARGO_NEXTEST_VERSION := 0.9.143
CARGO_ZIGBUILD_VERSION := 0.24.1
ZIGLANG_VERSION       := 0.17.1
HELM_VERSION          := 4.2.0
GUNGRAUN_VERSION      := $(shell sed -n '/^name = "gungraun"$$/{n;s/version = "\(.*\)"/\1/p}' Cargo.lock)

# The version from which the upgrade test starts. After a release, set it to that release.
PREVIOUS     := 64d62cf736169978c41b82822fdda712fcd71c97
PREVIOUS_BIN := $(TOOLS)/previous/$(PREVIOUS)/spanmill

# Tools of the machine take precedence over the installed ones.
export PATH := $(PATH):$(TOOLS)/bin

.PHONY: help reference proto programs run demo cluster dist prometheus slowhttptest chromium previous screenshots test test-quick test-tools ci fmt fmt-check clippy doc layout deny audit bench bench-e2e soak soak-faults soak-tenants fuzz simulate tools

help: ## List these commands.
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/\1\t\2/p' Makefile | expand -t 14

# Lets the compiler use huge pages: https://jemalloc.net/jemalloc.3.html#opt.thp
programs: export MALLOC_CONF ?= thp:always,metadata_thp:always
# spanmill compresses only with the fastest strategy of zstd. The others are not built.
ZSTD_STRATEGIES := DFAST GREEDY LAZY LAZY2 BTLAZY2 BTOPT BTULTRA
programs: export CFLAGS += $(ZSTD_STRATEGIES:%=-DZSTD_EXCLUDE_%_BLOCK_COMPRESSOR)
# One decoder instead of several variants: https://github.com/facebook/zstd/tree/dev/lib#modular-build
programs: export CFLAGS += -DDYNAMIC_BMI2=0 -DHUF_FORCE_DECOMPRESS_X1 -DZSTD_FORCE_DECOMPRESS_SEQUENCES_SHORT
# One call for all programs: separate calls would enable different features of shared dependencies, and build
# them again. Two more jobs than CPUs let the app crate start while large crates are still compiled.
programs: export CARGO_BUILD_JOBS ?= $(shell echo $$(($$(nproc) + 2)))
programs:
	cargo build --release $(LOCKED) -p spanmill -p spanmillctl -p spangen

run: programs ## Build spanmill and start it with its defaults.
	$(TARGET_DIR)/release/spanmill

demo: programs ## Start spanmill with the traces of a web shop in which something breaks.
	SPANMILL_BIN_DIR=$(TARGET_DIR)/release operations/demo/run.sh

cluster: prometheus programs ## Start 2 distributors, 3 generators, spangen and Prometheus on this machine.
	SPANMILL_BIN_DIR=$(TARGET_DIR)/release \
	SPANMILL_PROMETHEUS=$$(PATH="$$PATH:$(TOOLS)/prometheus/usr/bin" command -v prometheus) \
	  operations/cluster/run.sh $(CLUSTER_ARGS)

# Links against glibc 2.28 (Debian 10, RHEL 8), so that the programs run on all newer systems. zig provides
# that version.
GLIBC        := 2.28
HOST          = $(shell rustc -vV | sed -n 's/^host: //p')
DIST_BIN      = $(TARGET_DIR)/$(HOST)/dist
PACKAGE       = spanmill-$(shell sed -n '/^\[workspace.package\]/{n;s/version = "\(.*\)"/\1/p}' Cargo.toml)-linux-$(firstword $(subst -, ,$(HOST)))

.PHONY: dist-programs
dist-programs: BUILD = $(if $(filter no,$(PGO)),cargo zigbuild,operations/profile-guided/build.sh $(abspath $(TARGET_DIR)))
dist-programs: $(TOOLS)/zigbuild/.installed
	PATH=$(TOOLS)/zigbuild/bin:$$PATH $(BUILD) --locked --profile dist --target $(HOST).$(GLIBC) \
	  -p spanmill -p spanmillctl -p spangen

dist: dist-programs ## Build optimized programs and pack them for common Linux distributions, in dist/.
	operations/package.sh $(PACKAGE) $(GLIBC) $(DIST_BIN)/{spanmill,spanmillctl,spangen}

.PHONY: packages rpm package-test-tools
packages: $(if $(PROGRAMS),,dist) rpm ## Build a .deb, an .rpm and a container image in dist/, of `make dist` or the directory PROGRAMS.
	operations/packages/build.sh deb "$(or $(PROGRAMS),$(DIST_BIN))" dist
	RPMBUILD=operations/packages/rpmbuild.sh RPM_UNPACKED=$(TOOLS)/rpm \
	  operations/packages/build.sh rpm "$(or $(PROGRAMS),$(DIST_BIN))" dist
	operations/container/build-image.sh "$(or $(PROGRAMS),$(DIST_BIN))" dist

rpm:
	@command -v rpmbuild >/dev/null || [ -x $(TOOLS)/rpm/rpm ] || \
	  operations/fetch-debian-package.sh --dependencies rpm $(TOOLS)/rpm

test-tools: package-test-tools
package-test-tools: rpm
	@for tool in skopeo umoci; do \
	  PATH="$$PATH:$(TOOLS)/$$tool" command -v $$tool >/dev/null || \
	    operations/fetch-debian-package.sh --dependencies $$tool $(TOOLS)/$$tool; \
	done
	@[ -d $(TOOLS)/debian-root ] || operations/packages/create-test-root.sh $(TOOLS)/debian-root

$(TOOLS)/zigbuild/.installed: Makefile
	python3 -m venv $(@D)
	$(@D)/bin/pip install --quiet --disable-pip-version-check \
	  cargo-zigbuild==$(CARGO_ZIGBUILD_VERSION) ziglang==$(ZIGLANG_VERSION)
	touch $@

# Test slots. Most tests take two (.config/nextest.toml).
test test-quick: TEST_THREADS ?= $(shell echo $$((2 * $$(nproc) + 2)))
test: test-tools ## Install what the tests need, and run all of them.
	# One call for programs and tests: separate calls would enable different features of shared
	# dependencies, and build everything twice.
	cargo build --workspace --bins --tests $(LOCKED)
	$(TARGET_DIR)/debug/reference --check
	cargo test --doc --workspace $(LOCKED) --quiet
	SPANMILL_BIN_DIR=$(TARGET_DIR)/debug \
	SPANMILL_PROMETHEUS=$$(PATH="$$PATH:$(TOOLS)/prometheus/usr/bin" command -v prometheus) \
	SPANMILL_SLOWHTTPTEST=$$(PATH="$$PATH:$(TOOLS)/slowhttptest/usr/bin" command -v slowhttptest) \
	SPANMILL_H2LOAD=$$(PATH="$$PATH:$(TOOLS)/nghttp2-client/usr/bin" command -v h2load) \
	SPANMILL_NFT=$$(PATH="$$PATH:$(TOOLS)/nftables/usr/sbin:/usr/sbin" command -v nft) \
	SPANMILL_FAKETIME=$(TOOLS)/faketime \
	SPANMILL_HELM=$$(PATH="$$PATH:$(TOOLS)/helm/bin" command -v helm) \
	SPANMILL_VICTORIA_METRICS=$$(PATH="$$PATH:$(TOOLS)/victoria-metrics/usr/bin" command -v victoria-metrics) \
	SPANMILL_CHROMIUM=$$(PATH="$$PATH:$(TOOLS)/chromium" command -v chromium) \
	SPANMILL_TOOLS=$(TOOLS) \
	SPANMILL_PREVIOUS_BIN=$(PREVIOUS_BIN) \
	NEXTEST_TEST_THREADS=$(TEST_THREADS) \
	  cargo nextest run --workspace $(LOCKED) --no-fail-fast \
	    $$([[ -x $(PREVIOUS_BIN) ]] || echo '-E not(test(/^cluster::upgrade::/))')
	@[[ -x $(PREVIOUS_BIN) ]] || echo "SKIPPED: upgrades, for lack of $(PREVIOUS)" >&2

test-quick: ## Run all tests that need only Rust (.config/nextest.toml lists the others).
	@command -v cargo-nextest >/dev/null || \
	  cargo install --locked --root $(TOOLS) cargo-nextest@$(CARGO_NEXTEST_VERSION)
	cargo build --workspace --bins --tests $(LOCKED)
	# Smaller loads (integration/src/quick.rs), 25 simulated clusters instead of 500, and 64 cases for each
	# property test instead of 256.
	SPANMILL_BIN_DIR=$(TARGET_DIR)/debug NEXTEST_TEST_THREADS=$(TEST_THREADS) \
	SPANMILL_QUICK_TESTS=1 SPANMILL_SIMULATION_SEEDS=0..25 PROPTEST_CASES=64 \
	  cargo nextest run --profile quick --workspace $(LOCKED)

# The steps, in order. Tests come last, so that their summary is at the end of the output.
CI_STEPS := fmt-check layout deny audit clippy doc fuzz test

ci: export CI := true
# CI machines can be slow, and only a failing test waits this long.
ci: export SPANMILL_TEST_PATIENCE ?= 120
ci: ## Run all checks that a change must pass: exactly what CI runs.
	@for step in $(CI_STEPS); do \
	  printf '\n== %s (%d s since the start)\n' "$$step" "$$SECONDS"; \
	  $(MAKE) --no-print-directory "$$step"; \
	done

fmt: ## Format all code.
	cargo fmt --all

fmt-check:
	cargo fmt --all -- --check

clippy:
	cargo clippy --workspace --all-targets --features spanmill-integration/bench $(LOCKED) -- -D warnings

doc:
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps $(LOCKED)

layout: ## Check crate levels, file lengths, and the names of metrics in operations/.
	cargo run --quiet $(LOCKED) -p xtask -- layout

reference: ## Generate the pages in docs/reference; `make test` checks them.
	cargo run --quiet $(LOCKED) -p reference

.PHONY: dashboards
dashboards: $(VENV)/.installed ## Generate dashboards and recording rules from operations/mixin; `make test` checks them.
	$(VENV)/bin/python operations/mixin/generate.py

.PHONY: manifests helm
manifests: helm ## Generate operations/kubernetes and the chart's schema from the Helm chart; `make test` checks them.
	SPANMILL_HELM=$$(PATH="$$PATH:$(TOOLS)/helm/bin" command -v helm) operations/helm/generate.py

screenshots: programs chromium $(VENV)/.installed ## Take the screenshots for the README again.
	SPANMILL_CHROMIUM=$$(PATH="$$PATH:$(TOOLS)/chromium" command -v chromium) \
	  $(VENV)/bin/python integration/python/take_screenshots.py $(TARGET_DIR)/release docs/images

proto: ## Generate the protobuf code in pkg/proto; `make test` checks it.
	SPANMILL_GENERATE=1 cargo test --quiet $(LOCKED) -p spanmill-proto --test generated

deny: $(TOOLS)/bin/cargo-deny ## Check licenses, banned crates and sources of dependencies.
	$< --log-level error check licenses bans sources

audit: $(TOOLS)/bin/cargo-audit $(TOOLS)/advisory-db/.unpacked ## Check dependencies for known vulnerabilities.
	$< audit --no-fetch --stale --deny warnings --db $(TOOLS)/advisory-db --file Cargo.lock

bench: $(TOOLS)/bin/gungraun-runner ## Count the instructions for each span (needs valgrind).
	GUNGRAUN_RUNNER=$< cargo bench $(LOCKED) -p spanmill-integration --features bench \
	  --bench ingest --bench cluster

bench-e2e: $(if $(PROGRAMS),,dist-programs) ## Measure the programs of `make dist`, or of the directory PROGRAMS, over real connections.
	cargo build --workspace --bins --tests $(LOCKED)
	$(TARGET_DIR)/debug/bench_e2e --spanmill $(or $(PROGRAMS),$(DIST_BIN))/spanmill \
	  --spangen $(or $(PROGRAMS),$(DIST_BIN))/spangen $(BENCH_ARGS)

soak: $(if $(SOAK_ARGS),,soak-faults) soak-tenants ## Run the next two; with SOAK_ARGS only soak-tenants.

soak-faults: test-tools ## Cause random faults in a cluster for SOAK_DURATION (20m), by SOAK_SEED (1).
	# The same targets as in `make test`, so that nothing is built again with other features.
	cargo build --workspace --bins --tests $(LOCKED)
	SPANMILL_BIN_DIR=$(TARGET_DIR)/debug SPANMILL_FAKETIME=$(TOOLS)/faketime \
	SPANMILL_NFT=$$(PATH="$$PATH:$(TOOLS)/nftables/usr/sbin:/usr/sbin" command -v nft) \
	SPANMILL_SOAK_DURATION=$(or $(SOAK_DURATION),20m) SPANMILL_SOAK_SEED=$(or $(SOAK_SEED),1) \
	  cargo nextest run --profile soak --workspace $(LOCKED) --no-capture cluster::random_faults

soak-tenants: slowhttptest $(if $(PROGRAMS),,dist-programs) ## Measure how much one tenant slows down others, within 512 MiB (needs the right to create cgroups).
	cargo build --workspace --bins --tests $(LOCKED)
	SPANMILL_BIN_DIR=$(abspath $(or $(PROGRAMS),$(DIST_BIN))) \
	SPANMILL_SLOWHTTPTEST=$$(PATH="$$PATH:$(TOOLS)/slowhttptest/usr/bin" command -v slowhttptest) \
	  $(TARGET_DIR)/debug/soak $(SOAK_ARGS)

simulate: SIMULATION_SEEDS ?= 500..5000
simulate: ## Simulate clusters with SIMULATION_SEEDS (500..5000); `make test` runs the first 500.
	SPANMILL_SIMULATION_SEEDS=$(SIMULATION_SEEDS) cargo test $(LOCKED) -p spanmill-distributor -p spanmill-ring \
	  --test simulation -- --nocapture every_
	SPANMILL_SIMULATION_SEEDS=$(SIMULATION_SEEDS) cargo test $(LOCKED) -p spanmill-generator --lib simulation::every_

# Package and target.
FUZZ_TARGETS := otlp/view otlp/json distributor/conversion overrides/overrides registry/survey \
  remote-write/response remote-write/segment ring/frame span-store/block traceql/query
FUZZ_SECONDS ?= $(if $(CI),20,60)

fuzz: ## Fuzz every decoder for FUZZ_SECONDS (60; in CI 20), one on each core.
	# --examples enables the same dependency features as tests, so that
	# dependencies are built only once.
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/integration/fuzz/rustc.sh \
	  cargo build $(LOCKED) --workspace --features spanmill-fuzz/fuzz --examples \
	    $(foreach target,$(FUZZ_TARGETS),--bin $(notdir $(target)))
	@$(MAKE) --no-print-directory --jobs="$$(nproc)" --output-sync $(FUZZ_TARGETS:%=fuzz/%)

# Additional inputs for a target.
fuzz/otlp/view: BEGIN := integration/testdata/conformance/inputs
fuzz/%:
	@printf '\n-- %s\n' $*
	@mkdir -p $(TARGET_DIR)/fuzz-corpus/$(@F)
	@TMPDIR=$$([[ -d /dev/shm ]] && echo /dev/shm || echo "$${TMPDIR:-/tmp}") \
	  $(TARGET_DIR)/debug/$(@F) -max_total_time=$(FUZZ_SECONDS) \
	    -rss_limit_mb=1024 -artifact_prefix=pkg/$(*D)/fuzz/ -print_final_stats=1 -print_funcs=0 -verbosity=0 \
	    $(TARGET_DIR)/fuzz-corpus/$(@F) pkg/$(*D)/fuzz/corpus/$(@F) $(BEGIN) 2>&1 \
	    | grep -v '^"\|^###### '

tools: test-tools $(TOOLS)/bin/cargo-deny $(TOOLS)/bin/cargo-audit ## Install every tool that `make ci` needs.

test-tools: prometheus slowhttptest chromium previous $(VENV)/.installed $(VENV)-older/.installed $(NODE)/node_modules/.installed
	@command -v cargo-nextest >/dev/null || \
	  cargo install --locked --root $(TOOLS) cargo-nextest@$(CARGO_NEXTEST_VERSION)
	@PATH="$$PATH:$(TOOLS)/victoria-metrics/usr/bin" command -v victoria-metrics >/dev/null || \
	  operations/fetch-debian-package.sh victoria-metrics $(TOOLS)/victoria-metrics
	@PATH="$$PATH:$(TOOLS)/nghttp2-client/usr/bin" command -v h2load >/dev/null || \
	  operations/fetch-debian-package.sh nghttp2-client $(TOOLS)/nghttp2-client h2load \
	    libjemalloc2 libev4
	@PATH="$$PATH:$(TOOLS)/nftables/usr/sbin:/usr/sbin" command -v nft >/dev/null || \
	  operations/fetch-debian-package.sh nftables $(TOOLS)/nftables nft \
	    libnftables1 libnftnl11 libedit2 libjansson4 libxtables12 libbsd0 libmd0
	@[ -d $(TOOLS)/faketime/usr/lib ] || \
	  operations/fetch-debian-package.sh faketime $(TOOLS)/faketime faketime libfaketime

# Skipped in a clone without history. Building it together with a test enables the same dependency features as
# the current version, so that both share them. Its crates get another version number, because cargo would
# otherwise confuse them with the current ones.
previous: SOURCE = $(dir $(PREVIOUS_BIN))source
previous:
	@[[ -x $(PREVIOUS_BIN) ]] || ! git cat-file -e $(PREVIOUS)^{commit} || { \
	  mkdir -p $(SOURCE); \
	  git archive $(PREVIOUS) | tar -x -C $(SOURCE); \
	  cd $(SOURCE); \
	  sed -i '/^version = /s/"$$/-previous"/; /^\[profile.dev/,$$d' Cargo.toml; \
	  sed -n '/^\[profile.dev/,$$p' $(CURDIR)/Cargo.toml >>Cargo.toml; \
	  cargo update --quiet --workspace; \
	  CARGO_TARGET_DIR=$(TARGET_DIR) \
	    cargo build --locked --workspace --bin spanmill --test json_corpus; \
	  mv $(TARGET_DIR)/debug/spanmill $(PREVIOUS_BIN); \
	  rm -rf $(SOURCE); \
	}

prometheus:
	@PATH="$$PATH:$(TOOLS)/prometheus/usr/bin" command -v prometheus >/dev/null || \
	  operations/fetch-debian-package.sh prometheus $(TOOLS)/prometheus

slowhttptest:
	@PATH="$$PATH:$(TOOLS)/slowhttptest/usr/bin" command -v slowhttptest >/dev/null || \
	  operations/fetch-debian-package.sh slowhttptest $(TOOLS)/slowhttptest

test-tools: helm
helm:
	@PATH="$$PATH:$(TOOLS)/helm/bin" command -v helm >/dev/null || { \
	  command -v micromamba >/dev/null || { \
	    echo "helm is missing. Install it (https://helm.sh/docs/intro/install/), or install micromamba," \
	      "with which make fetches helm from conda-forge." >&2; \
	    exit 1; \
	  }; \
	  micromamba create --yes --quiet --prefix $(TOOLS)/helm --override-channels --channel conda-forge \
	    kubernetes-helm=$(HELM_VERSION); \
	}

chromium:
	@PATH="$$PATH:$(TOOLS)/chromium" command -v chromium >/dev/null || \
	  operations/fetch-debian-package.sh --dependencies chromium $(TOOLS)/chromium

$(VENV)/.installed: integration/requirements.txt
	python3 -m venv $(VENV)
	$(VENV)/bin/pip install --quiet --disable-pip-version-check --requirement $<
	touch $@

# Client libraries that conflict with those above.
$(VENV)-older/.installed: integration/requirements-older.txt
	python3 -m venv $(VENV)-older
	$(VENV)-older/bin/pip install --quiet --disable-pip-version-check --requirement $<
	touch $@

# The virtual environment contains Node.
$(NODE)/node_modules/.installed: $(NODE)/package-lock.json $(VENV)/.installed
	PATH=$(VENV)/bin:$$PATH npm ci --prefix $(NODE) --silent --no-audit --no-fund
	touch $@

$(TOOLS)/bin/cargo-audit: VERSION = $(CARGO_AUDIT_VERSION)
$(TOOLS)/bin/cargo-deny: VERSION = $(CARGO_DENY_VERSION)
$(TOOLS)/bin/gungraun-runner: VERSION = $(GUNGRAUN_VERSION)
# Built without optimization, which takes a third of the time; they run only for seconds. They share a target
# directory, because they have many dependencies in common. cargo install runs each time and replaces other
# versions.
$(TOOLS)/bin/%: FORCE
	CARGO_TARGET_DIR=$(TARGET_DIR)/tools-build CARGO_PROFILE_DEV_DEBUG=0 \
	  cargo install --locked --debug --root $(TOOLS) $*@$(VERSION)

FORCE:

$(TOOLS)/advisory-db/.unpacked: operations/advisory-db/advisory-db.tar.gz
	rm -rf $(@D)
	mkdir -p $(@D)
	tar -xzf $< -C $(@D)
	touch $@
