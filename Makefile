# All commands of the project. `make help` lists them.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

# Directories for build output and tools. operations/tools/fetch.sh has the sources and versions of most tools.
TARGET_DIR := $(abspath $(or $(CARGO_TARGET_DIR),target))
TOOLS      := $(abspath $(or $(SPANMILL_TOOLS),$(TARGET_DIR)/tools))
FETCH      := operations/tools/fetch.sh $(TOOLS)
VENV       := $(CURDIR)/.venv
NODE       := $(CURDIR)/integration/node
LIBRARIES  := $(CURDIR)/integration/libraries
LINT       := $(CURDIR)/.ci/lint
LOCKED     := $(if $(CI),--locked)
# macOS has no nproc.
CPUS        = $(shell nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)

CARGO_ZIGBUILD_VERSION := 0.24.1
ZIGLANG_VERSION        := 0.17.1

# The releases from which the upgrade tests start (integration/tests/cluster/full_suite/upgrade.rs), by commit, because a clone may lack tags.
RELEASES := 64d62cf7 88b52431 ce549916 a379b0d2 c51a6e06 e949c565

CURRENT_VERSION = $(shell sed -n '/^\[workspace.package\]/{n;s/version = "\(.*\)"/\1/p}' Cargo.toml)

export SPANMILL_TOOLS := $(TOOLS)
# Debian has nft in /usr/sbin, which only root has on the PATH.
export PATH := $(TOOLS)/bin:$(PATH):/usr/sbin

.PHONY: help programs run demo cluster dist tools checked-programs repository-programs test-programs test-tools \
  library-tools full-test-tools record-libraries test test-quick test-repeat test-full ci \
  fmt fmt-check clippy lint links doc layout deny audit reference dashboards manifests screenshots proto workspace-hack \
  bench measuring-programs bench-e2e soak soak-faults soak-tenants simulate fuzz

help: ## List these commands.
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/\1\t\2/p' Makefile | expand -t 17

# Lets the compiler use huge pages: https://jemalloc.net/jemalloc.3.html#opt.thp
programs checked-programs repository-programs test-programs clippy: export MALLOC_CONF ?= thp:always,metadata_thp:always
# One call for all programs: separate calls would enable different features of shared dependencies, and build
# them again. Two more jobs than CPUs let the app crate start while large crates are still compiled.
# The only default feature is Kafka, whose C libraries take minutes to build.
programs: export CARGO_BUILD_JOBS ?= $(shell echo $$(($(CPUS) + 2)))
programs:
	cargo build --profile quick $(LOCKED) --no-default-features -p spanmill -p spanmillctl -p spangen

run: programs ## Make a quick build of spanmill and start it with its defaults.
	$(TARGET_DIR)/quick/spanmill

demo: programs ## Start spanmill with the traces of a web shop in which something breaks.
	SPANMILL_BIN_DIR=$(TARGET_DIR)/quick operations/demo/run.sh

cluster: programs ## Start a cluster with three tenants, their traces and Prometheus on this machine.
	@$(FETCH) curl prometheus
	SPANMILL_BIN_DIR=$(TARGET_DIR)/quick operations/cluster/run.sh $(CLUSTER_ARGS)

# Links against glibc 2.28 (Debian 10, RHEL 8), so that the programs run on all newer systems. zig provides
# that version.
GLIBC        := 2.28
HOST          = $(shell rustc -vV | sed -n 's/^host: //p')
DIST_BIN      = $(TARGET_DIR)/$(HOST)/dist
PACKAGE       = spanmill-$(CURRENT_VERSION)-linux-$(firstword $(subst -, ,$(HOST)))

.PHONY: dist-programs
dist-programs: BUILD = $(if $(filter no,$(PGO)),cargo zigbuild,operations/profile-guided/build.sh $(abspath $(TARGET_DIR)))
# librdkafka's build reads only CC. With the compiler of this machine, it would use functions of a newer glibc.
dist-programs: export CC = cargo-zigbuild zig cc -- -fno-sanitize=all -target $(subst -unknown,,$(HOST)).$(GLIBC)
# With full RELRO, rustc calls functions of other crates through a table, which costs cache misses. The linker's flag
# keeps that protection (docs/internals/adr/0067-cold-caches.md).
dist-programs: export RUSTFLAGS += -Crelro-level=partial -Clink-arg=-Wl,-z,now
dist-programs: $(TOOLS)/zigbuild/.installed
	PATH=$(TOOLS)/zigbuild/bin:$$PATH $(BUILD) --locked --profile dist --target $(HOST).$(GLIBC) \
	  -p spanmill -p spanmillctl -p spangen

dist: dist-programs ## Build optimized programs and pack them for common Linux distributions, in dist/.
	operations/package.sh $(PACKAGE) $(GLIBC) $(DIST_BIN)/{spanmill,spanmillctl,spangen}

.PHONY: packages
packages: $(if $(PROGRAMS),,dist) ## Build a .deb, an .rpm and a container image in dist/, of `make dist` or the directory PROGRAMS.
	@command -v rpmbuild >/dev/null || $(FETCH) rpm
	operations/packages/build.sh deb "$(or $(PROGRAMS),$(DIST_BIN))" dist
	RPMBUILD=operations/packages/rpmbuild.sh RPM_UNPACKED=$(TOOLS)/rpm \
	  operations/packages/build.sh rpm "$(or $(PROGRAMS),$(DIST_BIN))" dist
	operations/container/build-image.sh "$(or $(PROGRAMS),$(DIST_BIN))" dist

.PHONY: version fixtures
version: ## Set VERSION=X.Y.Z in all files, and fold changelog.d into the changelog.
	@operations/tools/version.py "$${VERSION:-}"

fixtures: CHECKSUMS := integration/testdata/released.sha256
fixtures: checked-programs ## For a release: keep a data directory of this version, and freeze the fixtures of all formats.
	python3 -B integration/python/stored_data.py record $(TARGET_DIR)/debug/spanmill integration/testdata/releases/v$(CURRENT_VERSION)
	@# Only new files are added, so that a changed fixture still fails.
	new=$$(find pkg integration/testdata/releases -type f \( -path 'pkg/*/testdata/formats/*/*' -o -path 'integration/*' \) | grep -vxFf <(cut -c 67- $(CHECKSUMS)) | sort); \
	  xargs sha256sum <<<"$$new" >>$(CHECKSUMS)

$(TOOLS)/zigbuild/.installed: Makefile
	python3 -m venv $(@D)
	$(@D)/bin/pip install --quiet --disable-pip-version-check \
	  cargo-zigbuild==$(CARGO_ZIGBUILD_VERSION) ziglang==$(ZIGLANG_VERSION)
	touch $@

# These packages have no examples. That option only enables the dev-dependencies, and so the features that all tests use.
BUILD_LIKE_TESTS := cargo build $(LOCKED) --bins --examples
OPTIMIZED        := --config .cargo/optimized.toml
TEST_LIST        := $(TARGET_DIR)/test-programs.json

# The programs that tests start.
checked-programs:
	$(BUILD_LIKE_TESTS) $(OPTIMIZED) -p spanmill -p spanmillctl -p spangen -p rw-sender-harness

# The programs that check this repository, and generate its reference.
repository-programs:
	$(BUILD_LIKE_TESTS) -p reference -p xtask

test-programs: checked-programs
	@$(FETCH) cargo-nextest
	integration/build-tests.py $(LOCKED) >$(TEST_LIST)

# What cannot be had is no error here. The tests that need it are skipped.
test-tools:
	@$(FETCH) cargo-nextest
	@$(FETCH) chromium curl faketime h2load helm ip java-agent jq kafka nft nginx oauth2-proxy prometheus promtool seaweedfs slowhttptest victoria-metrics || true
	@$(MAKE) --silent --no-print-directory --keep-going \
	  $(VENV)/.installed $(VENV)-older/.installed $(NODE)/node_modules/.installed || true

# What the applications in integration/libraries need.
library-tools:
	@$(FETCH) java-agent kafka libraries-go libraries-java-agent libraries-spring-boot || true
	@$(MAKE) --silent --no-print-directory --keep-going $(VENV)-libraries/.installed $(LIBRARIES)/node/node_modules/.built || true

full-test-tools: test-tools library-tools
	@$(FETCH) otelcol prometheus3 cortex || true
	@$(FETCH) etcd kube-apiserver kube-controller-manager kube-scheduler kubectl || true
	@$(FETCH) rpm skopeo umoci || true
	@[ -d $(TOOLS)/debian-root ] || operations/packages/create-test-root.sh $(TOOLS)/debian-root
	@for release in $(RELEASES); do operations/tools/build-release.sh $(TOOLS) $(TARGET_DIR) $$release; done

tools: test-tools $(VENV)/.lint-installed $(LINT)/node_modules/.installed ## Get every tool that `make ci` needs.
	@$(FETCH) cargo-audit cargo-deny shellcheck
	@$(FETCH) actionlint || true

# Test slots. Busy tests take two (.config/nextest.toml).
TEST_THREADS ?= $(shell echo $$((2 * $(CPUS) + 4)))
TEST_PROFILE := default
# Includes the ignored tests, except for measurements.
ALL_TESTS    := --binaries-metadata $(TEST_LIST) --run-ignored all --filterset 'not test(/_with_the_tenants_of_a_file$$/)'
RUN_TESTS     = SPANMILL_BIN_DIR=$(TARGET_DIR)/debug NEXTEST_TEST_THREADS=$(TEST_THREADS) \
  integration/run-tests.sh $(ALL_TESTS)

test: test-tools test-programs repository-programs ## Get what the tests need, and run them; with TESTS=WORD those with this word in their name.
	$(TARGET_DIR)/debug/reference --check
	$(if $(TESTS),,cargo test --doc --workspace $(LOCKED) --quiet)
	$(RUN_TESTS) --profile $(TEST_PROFILE) --no-fail-fast $(TESTS)

test-quick: test-programs ## Run the tests that need no other programs (.config/nextest.toml lists the others).
	@# Smaller loads (integration/src/quick.rs), 25 seeds for each simulation, and 64 cases for each
	@# property test instead of 256.
	SPANMILL_QUICK_TESTS=1 SPANMILL_SIMULATION_SEEDS=0..25 PROPTEST_CASES=64 $(RUN_TESTS) --profile quick

ROUNDS ?= 20

test-repeat: test-programs ## Find races: repeat the short integration tests side by side for ROUNDS (20), and list the failures.
	@# With the niceness of `make test` (integration/run-tests.sh).
	SPANMILL_QUICK_TESTS=1 SPANMILL_BIN_DIR=$(TARGET_DIR)/debug nice -n 5 cargo nextest run $(ALL_TESTS) --profile repeat \
	  --test-threads $(TEST_THREADS) --stress-count $(ROUNDS) --color never $(if $(TESTS),--ignore-default-filter $(TESTS)) 2>&1 \
	  | tee $(TARGET_DIR)/test-repeat.log
	@# nextest exits with 0 if the last round has passed.
	@grep -aqE 'Summary .*: $(ROUNDS) passed' $(TARGET_DIR)/test-repeat.log

# A random seed, beyond those of `make test`.
ifndef SEED
SEED := $(shell echo $$((500 + 32768 * RANDOM + RANDOM)))
endif

test-full: FUZZ_SECONDS = 20
test-full: full-test-tools test-programs doc ## Run all tests with a random SEED, also the slow ones (upgrades, packages, Kubernetes); fuzzing; cargo doc.
	@echo "== seed $(SEED): \`make test-full SEED=$(SEED)\` repeats this run"
	$(MAKE) --no-print-directory fuzz FUZZ_SECONDS=$(FUZZ_SECONDS) SEED=$(SEED)
	@# Last, so that the output ends with the list of skipped tests.
	PROPTEST_RNG_SEED=$(SEED) SPANMILL_SIMULATION_SEEDS=$(SEED)..$$(($(SEED) + 500)) \
	  $(MAKE) --no-print-directory test TEST_PROFILE=full
	@echo "make test-full passed with seed $(SEED)"

# The steps, in order. Tests come last, so that their summary is at the end of the output.
CI_STEPS := fmt-check lint links deny audit clippy layout test

ci: export CI := true
# CI builds each state once, so increments would only cost time and disk space.
ci: export CARGO_INCREMENTAL := 0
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
	cargo clippy --workspace --all-targets --features spanmill-benchmarks/bench $(LOCKED) -- -D warnings

lint: $(VENV)/.lint-installed $(LINT)/node_modules/.installed ## Check Python, shell scripts, JavaScript and GitHub workflows.
	@$(FETCH) shellcheck
	@$(FETCH) actionlint || true
	PATH=$(VENV)/bin:$(LINT)/node_modules/.bin:$$PATH .ci/lint/lint.sh

links: $(VENV)/.lint-installed ## Check the links in pages, messages, alerts and comments.
	$(VENV)/bin/python -B $(LINT)/test_links.py --quiet
	$(VENV)/bin/python $(LINT)/links.py

doc:
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps $(LOCKED)

layout: repository-programs ## Check crate levels, module layers, file lengths, and the names of metrics in operations/.
	$(TARGET_DIR)/debug/xtask layout

reference: repository-programs ## Generate the pages in docs/reference; `make test` checks them.
	$(TARGET_DIR)/debug/reference

dashboards: $(VENV)/.installed ## Generate dashboards and recording rules from operations/mixin; `make test` checks them.
	$(VENV)/bin/python operations/mixin/generate.py

manifests: ## Generate operations/kubernetes and the chart's schema from the Helm chart; `make test` checks them.
	@$(FETCH) helm
	operations/helm/generate.py

screenshots: programs $(VENV)/.installed ## Take the screenshots for the README again.
	@$(FETCH) chromium
	$(VENV)/bin/python integration/python/take_screenshots.py $(TARGET_DIR)/quick docs/images

record-libraries: library-tools ## Record the spans of the applications in integration/libraries again, or of those in NAMES.
	$(VENV)-libraries/bin/python -B $(LIBRARIES)/record.py $(NAMES)

proto: ## Generate the protobuf code in pkg/base/proto; `make test` checks it.
	SPANMILL_GENERATE=1 cargo test --quiet $(LOCKED) -p spanmill-proto --test generated

workspace-hack: ## Generate the features in integration/workspace-hack, after a change of dependencies; `make test` checks them.
	@$(FETCH) cargo-hakari
	cargo hakari generate

deny: ## Check licenses, banned crates and sources of dependencies.
	@$(FETCH) cargo-deny
	cargo-deny --log-level error check licenses bans sources

audit: $(TOOLS)/advisory-db/.unpacked ## Check dependencies for known vulnerabilities.
	@$(FETCH) cargo-audit
	cargo-audit audit --no-fetch --stale --deny warnings --db $(TOOLS)/advisory-db --file Cargo.lock

bench: ## Count the instructions for each span, in the build BENCH_PROFILE (release; needs valgrind).
	@$(FETCH) gungraun-runner
	cargo bench --profile $(or $(BENCH_PROFILE),release) $(LOCKED) -p spanmill-benchmarks --features bench

# They must keep up with the programs that they measure.
measuring-programs:
	$(BUILD_LIKE_TESTS) $(OPTIMIZED) -p spanmill-integration

bench-e2e: measuring-programs $(if $(PROGRAMS),,dist-programs) ## Measure the programs of `make dist`, or of the directory PROGRAMS, over real connections.
	@$(FETCH) kafka $(if $(findstring --only,$(BENCH_ARGS)),$(if $(findstring everyday,$(BENCH_ARGS)),otelcol-optimized),otelcol-optimized) || true
	$(TARGET_DIR)/debug/bench_e2e --spanmill $(or $(PROGRAMS),$(DIST_BIN))/spanmill \
	  --spangen $(or $(PROGRAMS),$(DIST_BIN))/spangen $(BENCH_ARGS)

soak: $(if $(SOAK_ARGS),,soak-faults) soak-tenants ## Run the next two; with SOAK_ARGS only soak-tenants.

soak-faults: test-programs ## Cause random faults in a cluster for SOAK_DURATION (20m), by SOAK_SEED (1).
	@$(FETCH) faketime ip nft prometheus
	SPANMILL_BIN_DIR=$(TARGET_DIR)/debug \
	SPANMILL_SOAK_DURATION=$(or $(SOAK_DURATION),20m) SPANMILL_SOAK_SEED=$(or $(SOAK_SEED),1) \
	  cargo nextest run $(ALL_TESTS) --profile soak --no-capture random_faults::

soak-tenants: measuring-programs $(if $(PROGRAMS),,dist-programs) ## Measure how much one tenant slows down others, in 256 and 512 MiB (needs the right to create cgroups).
	@$(FETCH) slowhttptest
	SPANMILL_BIN_DIR=$(abspath $(or $(PROGRAMS),$(DIST_BIN))) $(TARGET_DIR)/debug/soak $(SOAK_ARGS)

simulate: SIMULATION_SEEDS ?= 500..5000
simulate: ## Simulate clusters with SIMULATION_SEEDS (500..5000).
	SPANMILL_SIMULATION_SEEDS=$(SIMULATION_SEEDS) cargo test $(LOCKED) $(OPTIMIZED) -p spanmill-simulation \
	  --test routing --test gossip --test homes -- --nocapture every_ whatever_happens

# Directory in pkg, and target.
FUZZ_TARGETS := base/otlp/view base/otlp/json ingest/distributor/conversion tenants/overrides/overrides \
  metrics/registry/survey metrics/remote-write/response metrics/remote-write/segment cluster/ring/frame \
  addons/kafka/kafka/record addons/recent-spans/span-store/block base/query-syntax/query
FUZZ_SECONDS ?= 60

fuzz: ## Fuzz every decoder for FUZZ_SECONDS (60), one on each core.
	# --examples enables the same dependency features as tests, so that
	# dependencies are built only once.
	RUSTC_WORKSPACE_WRAPPER=$(CURDIR)/integration/fuzz/rustc.sh \
	  cargo build $(LOCKED) $(OPTIMIZED) --workspace --features spanmill-fuzz/fuzz --examples \
	    $(foreach target,$(FUZZ_TARGETS),--bin $(notdir $(target)))
	@$(MAKE) --no-print-directory --jobs="$(CPUS)" --output-sync $(FUZZ_TARGETS:%=fuzz/%)

# Additional inputs for a target.
fuzz/base/otlp/view: BEGIN := integration/testdata/conformance/inputs
fuzz/%:
	@printf '\n-- %s\n' $*
	@mkdir -p $(TARGET_DIR)/fuzz-corpus/$(@F)
	@TMPDIR=$$([[ -d /dev/shm ]] && echo /dev/shm || echo "$${TMPDIR:-/tmp}") \
	  $(TARGET_DIR)/debug/$(@F) -max_total_time=$(FUZZ_SECONDS) -seed=$(SEED) \
	    -rss_limit_mb=1024 -artifact_prefix=pkg/$(*D)/fuzz/ -print_final_stats=1 -print_funcs=0 -verbosity=0 \
	    $(TARGET_DIR)/fuzz-corpus/$(@F) pkg/$(*D)/fuzz/corpus/$(@F) $(BEGIN) 2>&1 \
	    | grep -v '^"\|^###### '

$(VENV)/.installed: integration/requirements.txt
	rm -f $@
	python3 -m venv $(VENV)
	$(VENV)/bin/pip install --quiet --disable-pip-version-check --requirement $<
	touch $@

# Client libraries that conflict with those above.
$(VENV)-older/.installed: integration/requirements-older.txt
	rm -f $@
	python3 -m venv $(VENV)-older
	$(VENV)-older/bin/pip install --quiet --disable-pip-version-check --requirement $<
	touch $@

# The file lists every package. Most of their modules are never imported, so compiling them would waste time.
$(VENV)-libraries/.installed: $(LIBRARIES)/python/requirements.txt
	rm -f $@
	python3 -m venv $(VENV)-libraries
	$(VENV)-libraries/bin/pip install --quiet --disable-pip-version-check --no-compile --no-deps --requirement $<
	touch $@

# In the environment of the tests, so that mypy finds the packages that scripts import.
$(VENV)/.lint-installed: $(LINT)/requirements.txt $(VENV)/.installed
	$(VENV)/bin/pip install --quiet --disable-pip-version-check --requirement $<
	touch $@

# The virtual environment contains Node.
%/node_modules/.installed: %/package-lock.json $(VENV)/.installed
	PATH=$(VENV)/bin:$$PATH npm ci --prefix $* --silent --no-audit --no-fund
	touch $@

$(LIBRARIES)/node/node_modules/.built: $(LIBRARIES)/node/node_modules/.installed $(shell find $(LIBRARIES)/node/next/app -type f 2>/dev/null)
	cd $(@D)/.. && PATH=$(VENV)/bin:$$PATH NEXT_TELEMETRY_DISABLED=1 node_modules/.bin/next build next >/dev/null
	touch $@

$(TOOLS)/advisory-db/.unpacked: operations/advisory-db/advisory-db.tar.gz
	rm -rf $(@D)
	mkdir -p $(@D)
	tar -xzf $< -C $(@D)
	touch $@
