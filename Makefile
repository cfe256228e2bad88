# What can be done with this repository; `make` alone prints the list.

SHELL := /bin/bash
.DEFAULT_GOAL := help
.NOTPARALLEL:

# Debian packages, by what needs them. jemalloc is for the compiler, libinih1 for release 0.1,
# libgcrypt20 for release 0.3.
BUILD_PACKAGES := librocksdb-dev liblmdb-dev libuv1-dev libsystemd-dev libmicrohttpd-dev libisal-dev \
    libssl-dev zlib1g-dev libzstd-dev libcurl4-openssl-dev libexpat1-dev libjansson-dev libyaml-dev \
    liblua5.1-0-dev lua-cjson-dev lua-bitop-dev libjs-dygraphs pkg-config binutils libjemalloc2
DEB_PACKAGES := debhelper chrpath python3
PYTHON_PACKAGES := python3 python3-venv
LINT_PACKAGES := nodejs node-typescript
TEST_PACKAGES := $(DEB_PACKAGES) $(PYTHON_PACKAGES) $(LINT_PACKAGES) redis-tools redis-server curl gcc iproute2 openssl zstd \
    systemd-container lintian man-db bash-completion zsh fish prometheus prometheus-alertmanager \
    etcd-server etcd-client nftables haproxy libinih1 php-cli php-redis ruby-redis node-redis golang-go \
    golang-github-gomodule-redigo-dev chromium-headless-shell libeatmydata1 libgcrypt20 openssh-server sudo \
    prometheus-redis-exporter procps

SWIFT ?= swift
# DEBUG_INFO=dwarf gives debuggers and profilers line numbers. Function names are always there.
DEBUG_INFO ?= none
# Every import must be a declared dependency. The same flags everywhere, so that nothing is built
# twice.
SWIFT_FLAGS += --explicit-target-dependency-import-check error -debug-info-format $(DEBUG_INFO)
# Where it is installed, the compiler takes about a tenth less time with it.
ALLOCATOR = LD_PRELOAD=$(wildcard /usr/lib/$(shell uname -m)-linux-gnu/libjemalloc.so.2) MALLOC_CONF=thp:always
# The system's own where there is one: those that version managers build are slower.
PYTHON ?= $(firstword $(wildcard /usr/bin/python3) python3)
LINTED := Sources Tests Package.swift
# What `--version` says of a build: the commit, and whether files differ from it.
REVISION = $(shell git describe --always --dirty --exclude='*' 2>/dev/null || echo unknown)
# Goes to the tool behind a target: ARGS="--seed 7".
ARGS ?=
# Published packages of releases, and data that they stored. Optional: see `make released`.
RELEASED ?= ../shared/released

.PHONY: help
help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: deps-build
deps-build:
	@command -v $(SWIFT) >/dev/null || \
	    { echo "deps: no Swift toolchain: install Swift 6.3 or newer from https://swift.org/install" >&2; exit 1; }
	@scripts/install-packages $(BUILD_PACKAGES)

.PHONY: deps
deps: deps-build ## install the Debian packages for all tests; other targets install what they need
	@scripts/install-packages $(TEST_PACKAGES)

# What is delivered, each stamped with the revision that it was built from.
PROGRAMS := kvnode kvrouter kvcontrollerd kvctl kvbench
# Package.swift reads RANGEKEEPER_TARGETS. All optimized builds share .build/release and its object files.
BUILD = $(ALLOCATOR) $(SWIFT) build -c release $(SWIFT_FLAGS)

.PHONY: build
build: deps-build ## build the shipped programs, optimized, into .build/release
	RANGEKEEPER_TARGETS="$(PROGRAMS)" $(BUILD)
	@scripts/stamp-revision "$(REVISION)" $(addprefix .build/release/,$(PROGRAMS))

.PHONY: kvsim
kvsim: deps-build ## build the simulators, optimized, into .build/release
	RANGEKEEPER_TARGETS=kvsim $(BUILD)

.PHONY: debug
debug: DEBUG_INFO = dwarf
debug: deps-build ## build programs and tests with assertions and debug information, into .build/debug
	$(SWIFT) build --build-tests $(SWIFT_FLAGS)

CHECKED = $(sort $(patsubst Tests/swift/%Tests,%,$(wildcard Tests/swift/*Tests)))
CHECK = RANGEKEEPER_TARGETS="$(addsuffix Tests,$(T:Tests=))" RANGEKEEPER_UNOPTIMIZED=1
CHECK_FLAGS = --scratch-path .build/check $(SWIFT_FLAGS)

# Shares its object files with `make check`.
.PHONY: dev
dev: deps-build ## build the shipped programs, incrementally and unoptimized, into .build/dev
	RANGEKEEPER_TARGETS="$(PROGRAMS)" RANGEKEEPER_UNOPTIMIZED=1 $(ALLOCATOR) $(SWIFT) build $(CHECK_FLAGS)
	@ln -sfn check/debug .build/dev

.PHONY: check
check: deps-build ## build and run one module's tests, incrementally and unoptimized; T=RouterCore ARGS="--filter DoubtTests"
	@[[ -n "$(T)" && -z "$(filter-out $(CHECKED),$(T:Tests=))" ]] || \
	    { echo "check: T is '$(T)', and must be one or more of: $(CHECKED)" >&2; exit 2; }
	$(CHECK) $(ALLOCATOR) $(SWIFT) build --build-tests $(CHECK_FLAGS)
	$(CHECK) $(if $(findstring --filter,$(ARGS)),,RANGEKEEPER_SKIP_SIMULATIONS=1) \
	    $(SWIFT) test --skip-build --disable-xctest $(CHECK_FLAGS) $(ARGS)

.PHONY: golden
golden: ## regenerate Tests/golden and the generated pages of docs/reference; review the diff
	rm -rf Tests/golden/messages
	RANGEKEEPER_UPDATE_GOLDEN=1 $(MAKE) test-swift ARGS=
	$(MAKE) build
	$(PYTHON) scripts/reference.py .build/release

.PHONY: check-docs
check-docs: .build/venv ## check links, tables, metrics and limits in the docs, without a build
	$(PYTEST) -q -m docs $$(grep -l 'mark\.docs' Tests/integration/test_*.py)

.PHONY: test
test: deps-build ## install, lint, build, and run the tests that every change must pass
	@# The build leaves a core idle while others wait for one large module.
	nice $(MAKE) deps lint & checks=$$!; $(MAKE) build-tests; built=$$?; wait $$checks && exit $$built
	$(MAKE) build kvsim
	$(call beside_computing_tests,$(WAITING_TESTS) && ($(GATE)))

# JUnit files with the duration of each test.
REPORTS := .build/reports

.PHONY: build-tests
build-tests: deps-build
	$(BUILD) --build-tests

SWIFT_TESTS = .build/release/rangekeeperPackageTests.xctest --testing-library swift-testing
# The modules whose tests only compute. The others wait for real clocks, sockets or disks, and each that
# waits holds one of the runner's threads, of which there is one per core.
COMPUTING := '^(\w*Core|\w*Simulat\w*|ClusterScenario|Database|Scoreboard|ClientModel|LeaderCommands|Architecture)Tests\.'
COMPUTING_LOG = $(REPORTS)/swift-computing.log
WAITING_TESTS = $(SWIFT_TESTS) --skip $(COMPUTING) --xunit-output $(REPORTS)/swift-waiting.xml

# $(call beside_computing_tests,COMMAND): runs COMMAND, and those modules on the CPU that it leaves idle.
define beside_computing_tests
mkdir -p $(REPORTS); \
scripts/when-idle $(SWIFT_TESTS) --filter $(COMPUTING) --xunit-output $(REPORTS)/swift-computing.xml \
    > $(COMPUTING_LOG) 2>&1 & computing=$$!; \
trap 'kill $$computing' INT TERM HUP; $1; status=$$?; \
if wait $$computing; then tail -n 1 $(COMPUTING_LOG); exit $$status; fi; \
tail -n 50 $(COMPUTING_LOG); grep -a ✘ $(COMPUTING_LOG); exit 1
endef

.PHONY: test-swift
test-swift: deps build-tests ## the Swift tests of `make test`, optimized; ARGS="--filter SimulationTests"
	$(if $(ARGS),$(SWIFT_TESTS) $(ARGS),$(call beside_computing_tests,$(WAITING_TESTS)))

# Against the programs that users run.
PYTEST = RANGEKEEPER_BIN="$(CURDIR)/.build/release" RELEASED="$(abspath $(RELEASED))" .build/venv/bin/python -m pytest
# Tests wait much of the time, hence more workers than cores.
WORKERS ?= 4
PART ?= 1/1

# $(call integration,NAME,MARKERS,PART): runs the timing tests one at a time, then the others side by side.
# The first run caches the compiled tests for the workers of the second.
define integration
unset PYTHONDONTWRITEBYTECODE; status=0; \
$(PYTEST) -m "$2 and timing" --part $3 --junitxml $(REPORTS)/integration-$1-timing.xml Tests/integration || status=$$?; \
[[ $$status -le 1 ]] || exit $$status; \
$(PYTEST) -m "$2 and not timing" --part $3 --durations 10 --junitxml $(REPORTS)/integration-$1.xml \
    -n $(WORKERS) --dist loadgroup --no-loadscope-reorder Tests/integration && exit $$status
endef

.build/venv: Tests/integration/requirements.txt Tests/integration/requirements-apart.txt
	@scripts/install-packages $(PYTHON_PACKAGES)
	[[ -x $@/bin/python ]] || $(PYTHON) -m venv $@
	@# An interrupted installation must not pass for a finished one.
	@touch --date=@0 $@
	$@/bin/pip install --quiet --no-compile --disable-pip-version-check -r $<
	$@/bin/pip install --quiet --no-compile --disable-pip-version-check --upgrade --target $@/apart -r $(word 2,$^)
	touch $@

GATE = $(call integration,gate,not (extended or long),1/1)

.PHONY: test-integration
test-integration: deps build kvsim .build/venv ## the tests of `make test` that run real processes
	$(GATE)

# A real S3 server, which Debian does not package. Without it, its tests are skipped and listed.
.build/seaweedfs/bin/weed:
	if ! type -P weed && type -P micromamba; then \
	    micromamba create --quiet --yes --prefix "$(CURDIR)/.build/seaweedfs" -c conda-forge seaweedfs=4.18; fi

.PHONY: test-all
test-all: deps build .build/venv .build/seaweedfs/bin/weed ## every integration test that `make test` leaves out; PART=1/6 runs a sixth
	$(call integration,part-$(subst /,-of-,$(PART)),(extended or long),$(PART))

.PHONY: durations
durations: .build/venv ## record how long tests took in the last runs, to order them and balance the parts
	.build/venv/bin/python Tests/integration/harness/durations.py $(wildcard $(REPORTS)/integration-*.xml)

.PHONY: released
released: deps-build ## build the packages of earlier releases from git history, for the compatibility tests
	@scripts/install-packages $(DEB_PACKAGES) git libinih-dev libgcrypt20-dev
	scripts/build-releases "$(RELEASED)"

# Tests that choose the users' commands and the faults at random.
RANDOMIZED := $(wildcard $(addprefix Tests/integration/test_,*_sessions.py disasters.py damaged_files.py \
    random_loads.py transient_faults.py))

# How long the rounds of `make chaos` take, and the seed for it and `make test-random`.
MINUTES ?= 10
SEED ?= $(shell echo $$RANDOM)
.PHONY: chaos
chaos: deps build .build/venv ## two faults at once, again and again, while clients and operators work, and upgrades and restores amid them; MINUTES=60 SEED=7
	CHAOS_MINUTES=$(MINUTES) RANGEKEEPER_SEED=$(SEED) $(PYTEST) -s -x -m "" --timeout 0 \
	    $(if $(filter-out 0,$(MINUTES)),Tests/integration/test_upgrade_chaos.py) Tests/integration/test_chaos.py

.PHONY: test-random
test-random: deps build .build/venv ## randomized sessions, faults and disasters, including the long ones; SEED=7
	RANGEKEEPER_SEED=$(SEED) $(PYTEST) -m "" $(RANDOMIZED)

.PHONY: lint
lint: .build/venv ## check the format of all Swift sources, newer Python, and the console's JavaScript
	@scripts/install-packages $(LINT_PACKAGES)
	/usr/bin/tsc --project dashboards/console
	$(SWIFT) format lint --strict --parallel --recursive $(LINTED)
	.build/venv/bin/ruff check .
	.build/venv/bin/mypy --cache-dir .build/mypy --strict scripts/machines.py scripts/bench.py scripts/mutations.py \
	    scripts/reference.py scripts/reference_daemons.py scripts/benchmarks.py
	MYPYPATH=scripts .build/venv/bin/mypy --cache-dir .build/mypy-movement --strict --allow-untyped-calls \
	    --follow-imports silent Tests/integration/movement

.PHONY: format
format: ## format all Swift sources in place
	$(SWIFT) format --in-place --parallel --recursive $(LINTED)

.PHONY: deps-playground
deps-playground: deps-build
	@scripts/install-packages redis-tools

# Prometheus runs beside the cluster if it is installed.
.PHONY: playground
playground: deps-playground build ## a whole cluster on this machine, in the foreground, under ./playground
	exec .build/release/kvctl playground up --dir playground $(if $(shell type -P prometheus),--with-prometheus)

.PHONY: demo
demo: build ## watch the controller split a hot table and replace a killed node; ARGS=7200 sets the first port
	@exec scripts/demo $(ARGS)

.PHONY: sim
sim: kvsim ## the simulators; ARGS="cluster --seeds 100" goes to kvsim
	.build/release/kvsim $(ARGS)

.PHONY: sanitize
sanitize: deps .build/venv ## Swift tests, malformed input and randomized sessions under the address and the thread sanitizer; hours; ARGS="thread --filter ShellTests"
	scripts/sanitize $(ARGS)

.PHONY: test-mutations
test-mutations: deps .build/venv ## reintroduce known bugs, one at a time, and report which the randomized tests find; ARGS="--seconds 60"
	scripts/mutations.py $(ARGS)

.PHONY: scale
scale: kvsim ## memory and time of a map of 1,000,000 shards and of a controller of 1,000 groups
	.build/release/kvsim map
	.build/release/kvsim controller

.PHONY: scoreboard
scoreboard: kvsim ## how well the controller balances simulated workloads; ARGS="--only zipf --nodes 6 --trace"
	.build/release/kvsim scoreboard $(ARGS)

.PHONY: unattended
unattended: kvsim ## a simulated month of growth and failures without an operator; ARGS="--nodes 6 --trace"
	.build/release/kvsim unattended $(ARGS)

.PHONY: scale-metadata
scale-metadata: deps build kvsim ## controllers taking over, and a restore, at 1,000,000 shards; ARGS="--kills 3"
	scripts/metadata-scale.py embedded --binaries .build/release $(ARGS)
	scripts/metadata-scale.py etcd --binaries .build/release $(ARGS)
	scripts/metadata-scale.py restore --binaries .build/release $(ARGS)

.PHONY: bench
bench: build ## puts and gets beside those of etcd and Valkey or Redis, as far as they are installed; ARGS="--rounds 1"
	scripts/bench.py --binaries .build/release $(ARGS)

RANGEKEEPER_BIN ?= .build/release
# Programs from elsewhere are measured as they are.
MEASURED := $(if $(filter .build/release,$(RANGEKEEPER_BIN)),build) .build/venv
MOVEMENT := RANGEKEEPER_BIN="$(RANGEKEEPER_BIN)" PYTHONPATH=Tests/integration:scripts .build/venv/bin/python -m movement

.PHONY: bench-operations
bench-operations: $(MEASURED) ## split, replace, restore and failover, beside Valkey or Redis; ARGS="--rows split"
	$(MOVEMENT).compare $(ARGS)

.PHONY: bench-targets
bench-targets: $(MEASURED) ## what clients notice of moves and checkpoints, in medians of several runs; ARGS="--help"
	$(MOVEMENT).targets $(ARGS)

.PHONY: bench-delay
bench-delay: $(MEASURED) ## split and replace with and without network latency; ARGS="--round-trip-ms 40"
	$(MOVEMENT).delay $(ARGS)

.PHONY: scale-operations
scale-operations: $(MEASURED) ## split and replace of a large table, with kills; ARGS="--megabytes 5000"
	$(MOVEMENT).scale $(ARGS)

.PHONY: failover
failover: build ## how long clients wait when a leader is killed or stopped; ARGS="--kills 100"
	scripts/failover.py --binaries .build/release $(ARGS)

# Debian 12 does not package Valkey.
.build/valkey/bin/valkey-server:
	type -P valkey-server || \
	    micromamba create --quiet --yes --prefix "$(CURDIR)/.build/valkey" -c conda-forge valkey-server=9.1

.PHONY: benchmarks
benchmarks: deps build .build/venv .build/valkey/bin/valkey-server ## measure and rewrite the tables of docs/benchmarks.md, as root; ARGS="failures"
	@scripts/install-packages golang-etcd-server-dev
	PATH="$$PATH:$(CURDIR)/.build/valkey/bin" .build/venv/bin/python scripts/benchmarks.py $(ARGS)

CONFIGURATION ?= release
.PHONY: deb
deb: $(if $(filter release,$(CONFIGURATION)),build) ## Debian packages, below .build/deb; CONFIGURATION=debug packages what `make debug` built
	@scripts/install-packages $(DEB_PACKAGES)
	scripts/packages.sh .build/$(CONFIGURATION) .build/deb/$(CONFIGURATION)

.PHONY: clean
clean: ## remove everything that was built
	rm -rf .build
