# What can be done with this repository; `make` alone prints the list.

SHELL := /bin/bash
.DEFAULT_GOAL := help
.NOTPARALLEL:

# The one list of Debian packages: libraries to build against, tools that the tests use, and what released
# programs need beyond that (libinih1).
PACKAGES := librocksdb-dev liblmdb-dev libuv1-dev libsystemd-dev libmicrohttpd-dev libisal-dev \
    libssl-dev libgcrypt20-dev zlib1g-dev libzstd-dev libcurl4-openssl-dev pkg-config redis-tools \
    curl python3 python3-venv systemd-container debhelper chrpath lintian man-db \
    bash-completion zsh fish prometheus prometheus-alertmanager etcd-server etcd-client \
    nftables haproxy libinih1 php-cli php-redis ruby-redis node-redis golang-go \
    golang-github-gomodule-redigo-dev chromium-headless-shell libjemalloc2

SWIFT ?= swift
# Every import must be a declared dependency. The same flags everywhere, so that nothing is built
# twice.
SWIFT_FLAGS += --explicit-target-dependency-import-check error
# Where it is installed, the compiler takes about a tenth less time with it.
ALLOCATOR = LD_PRELOAD=$(wildcard /usr/lib/$(shell uname -m)-linux-gnu/libjemalloc.so.2) MALLOC_CONF=thp:always
# The system's own where there is one: those that version managers build are slower.
PYTHON ?= $(firstword $(wildcard /usr/bin/python3) python3)
LINTED := Sources Tests Package.swift
# What `--version` says of a build: the commit, and whether files differ from it.
REVISION = $(shell git describe --always --dirty --exclude='*' 2>/dev/null || echo unknown)
# For `make sim`, `make bench` and `make test`: ARGS="--seed 7".
ARGS ?=
# Packages of released versions, and what they stored: tests open that, and run both versions in one
# cluster. Without it they are left out, which CI=true refuses.
RELEASED ?= ../shared/released

.PHONY: help
help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

.PHONY: deps
deps: ## install the Debian packages that are missing
	@set -e; missing=(); \
	for package in $(PACKAGES); do \
	    status=$$(dpkg-query -W -f '$${Status}' "$$package" 2>/dev/null || true); \
	    [[ "$$status" == "install ok installed" ]] || missing+=("$$package"); \
	done; \
	if ! command -v $(SWIFT) >/dev/null; then \
	    echo "deps: no Swift toolchain: install Swift 6.3 or newer from https://swift.org/install" >&2; \
	    exit 1; \
	fi; \
	if [[ $${#missing[@]} -eq 0 ]]; then echo "deps: everything is there"; exit 0; fi; \
	echo "deps: missing: $${missing[*]}"; \
	if ! command -v apt-get >/dev/null; then \
	    echo "deps: no apt-get here: install the equivalents of these packages by hand" >&2; exit 1; \
	fi; \
	as_root=(); \
	if [[ $$(id -u) -ne 0 ]]; then \
	    if ! command -v sudo >/dev/null; then \
	        echo "deps: neither root nor sudo: have root run: apt-get install $${missing[*]}" >&2; \
	        exit 1; \
	    fi; \
	    as_root=(sudo); \
	fi; \
	"$${as_root[@]}" apt-get update -q; \
	"$${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -y \
	    --no-install-recommends "$${missing[@]}"; \
	if [[ -d /run/systemd/system ]]; then \
	    for service in etcd-server:etcd prometheus:prometheus \
	        prometheus-alertmanager:prometheus-alertmanager haproxy:haproxy; do \
	        [[ " $${missing[*]} " == *" $${service%:*} "* ]] || continue; \
	        echo "deps: tests start $${service#*:} themselves: the package's service is switched off"; \
	        "$${as_root[@]}" systemctl disable --now "$${service#*:}.service"; \
	    done; \
	fi

# What is delivered, each stamped with the revision that it was built from.
PROGRAMS := kvnode kvrouter kvcontrollerd kvctl kvbench

.PHONY: build
build: ## build the programs, optimised, into .build/release
	$(SWIFT) build -c release $(SWIFT_FLAGS)
	@scripts/stamp-revision "$(REVISION)" \
	    $(addprefix .build/release/,$(PROGRAMS))

.PHONY: debug
debug: ## build programs and tests, unoptimised, into .build/debug
	$(SWIFT) build --build-tests $(SWIFT_FLAGS)

.PHONY: test
test: lint test-swift test-integration ## lint, build, and run the tests that every change must pass

# The pieces of `make test`, for those who know what they want; `test` runs them in this order.
.PHONY: test-swift
test-swift:
	$(ALLOCATOR) $(SWIFT) build -c release --build-tests $(SWIFT_FLAGS)
	$(SWIFT) test -c release --skip-build $(SWIFT_FLAGS) $(ARGS)

# Against the programs that users run.
PYTEST = RANGEKEEPER_BIN="$$($(SWIFT) build -c release --show-bin-path $(SWIFT_FLAGS))" \
    RELEASED="$(abspath $(RELEASED))" .build/venv/bin/python -m pytest
# Tests wait much of the time, hence more workers than processors.
WORKERS := -n 4 --dist loadfile --no-loadscope-reorder

.build/venv: Tests/integration/requirements.txt Tests/integration/requirements-apart.txt
	[[ -x $@/bin/python ]] || $(PYTHON) -m venv $@
	$@/bin/pip install --quiet --disable-pip-version-check -r $<
	$@/bin/pip install --quiet --no-compile --disable-pip-version-check --upgrade --target $@/apart -r $(word 2,$^)
	touch $@

.PHONY: test-integration
test-integration: build .build/venv
	$(PYTEST) $(WORKERS) -m "not long and not further" Tests/integration

.PHONY: test-further
test-further: build .build/venv ## more moments, engines and scenarios of the tests with real processes; before a release
	$(PYTEST) $(WORKERS) -m "further and not long" Tests/integration

# Tests that draw what users do, and what happens to them.
DRAWN := $(wildcard $(addprefix Tests/integration/test_,*_sessions.py disasters.py damaged_files.py \
    drawn_loads.py passing_troubles.py))

.PHONY: upgrades
upgrades: build .build/venv ## mixed clusters with work after each step, and amid faults; chaos of controllers, tables without a leader under kills and changes of owners; rare troubles of backups; newer forms given to released programs; a long outage of etcd; names while leaders are cut off
	$(PYTEST) -m long $(addprefix --ignore=,$(DRAWN)) Tests/integration

# How long the rounds of `make chaos` take, and what it and `make sessions` draw.
MINUTES ?= 10
SEED ?= $(shell echo $$RANDOM)
.PHONY: chaos
chaos: build .build/venv ## two faults at once, again and again, while clients and operators work, and upgrades amid them; MINUTES=60 SEED=7
	CHAOS_MINUTES=$(MINUTES) RANGEKEEPER_SEED=$(SEED) $(PYTEST) -s -x -m "" \
	    $(if $(filter-out 0,$(MINUTES)),Tests/integration/test_upgrade_chaos.py) Tests/integration/test_chaos.py

.PHONY: sessions
sessions: build .build/venv ## drawn sessions, troubles and disasters, the long ones too; SEED=7
	RANGEKEEPER_SEED=$(SEED) $(PYTEST) -m "" $(DRAWN)

.PHONY: lint
lint: .build/venv ## check the format of all Swift sources, and newer Python
	$(SWIFT) format lint --strict --parallel --recursive $(LINTED)
	.build/venv/bin/ruff check .
	.build/venv/bin/mypy --cache-dir .build/mypy --strict scripts/machines.py scripts/bench.py scripts/mutations.py

.PHONY: format
format: ## format all Swift sources in place
	$(SWIFT) format --in-place --parallel --recursive $(LINTED)

.PHONY: playground
playground: deps build ## a whole cluster on this machine, in the foreground, under ./playground
	exec .build/release/kvctl playground up --dir playground --with-prometheus

.PHONY: sim
sim: ## the simulators; ARGS="cluster --seeds 100" goes to kvsim
	$(SWIFT) build -c release $(SWIFT_FLAGS) --product kvsim
	.build/release/kvsim $(ARGS)

.PHONY: sanitize
sanitize: .build/venv ## Swift tests, hostile bytes and drawn sessions under the address and the thread sanitizer; hours; ARGS="thread --filter ShellTests"
	scripts/sanitize $(ARGS)

.PHONY: mutations
mutations: .build/venv ## put known faults back, one at a time: which of them do the machines find? ARGS="--seconds 60"
	scripts/mutations.py $(ARGS)

.PHONY: scale
scale: ## memory and time of a map of 1,000,000 shards and of a controller of 1,000 groups
	$(SWIFT) build -c release $(SWIFT_FLAGS) --product kvsim
	.build/release/kvsim map
	.build/release/kvsim controller

.PHONY: scale-metadata
scale-metadata: build ## controllers taking over, and a restore, at 1,000,000 shards; ARGS="--kills 3"
	scripts/metadata-scale.py embedded --binaries .build/release $(ARGS)
	scripts/metadata-scale.py etcd --binaries .build/release $(ARGS)
	scripts/metadata-scale.py restore --binaries .build/release $(ARGS)

.PHONY: bench
bench: build ## puts and gets beside those of etcd and Redis, as far as they are installed; ARGS="--rounds 1"
	scripts/bench.py --binaries .build/release $(ARGS)

.PHONY: failover
failover: build ## how long clients wait when a leader is killed or stopped; ARGS="--kills 100"
	scripts/failover.py --binaries .build/release $(ARGS)

MEASURE := RANGEKEEPER_BIN=.build/release .build/venv/bin/python Tests/integration/measure
.PHONY: figures
figures: build .build/venv failover scale scale-metadata ## docs/benchmarks.md in one go, as root, except the hour of sustained puts and the restore of 10 GB
	scripts/bench.py --binaries .build/release --seconds 3
	scripts/bench.py --binaries .build/release --servers rangekeeper-open,rangekeeper-secure --shapes 64x1 --seconds 1 --rounds 80
	scripts/bench.py --binaries .build/release --servers rangekeeper,rangekeeper-backup --shapes 1x1,64x1 --seconds 1 --rounds 70
	$(MEASURE)_handshakes.py --rounds 3
	$(PYTEST) -s Tests/integration/test_stalls.py
	$(MEASURE)_growth.py
	$(MEASURE)_reads.py
	$(MEASURE)_threads.py
	$(MEASURE)_operations.py
	$(MEASURE)_levels.py
	$(MEASURE)_restore.py --gigabytes 1
	$(PYTEST) -rP Tests/integration/test_systemd.py

# Release programs hold the Swift run-time library; they are built beside those of `make build`,
# which would be built anew otherwise. Debug packages take `make debug` as it is.
CONFIGURATION ?= release
DEB := .build/deb/$(CONFIGURATION)
.PHONY: deb
deb: ## Debian packages, below .build/deb; CONFIGURATION=debug packages what `make debug` built
	@set -e; \
	if [[ $(CONFIGURATION) == release ]]; then \
	    flags=(-c release --static-swift-stdlib --scratch-path .build/static $(SWIFT_FLAGS)); \
	    for program in $(PROGRAMS); do \
	        $(SWIFT) build "$${flags[@]}" --product $$program; \
	    done; \
	    binaries="$$($(SWIFT) build "$${flags[@]}" --show-bin-path)"; \
	else \
	    binaries="$$($(SWIFT) build $(SWIFT_FLAGS) --show-bin-path)"; \
	fi; \
	scripts/packages.sh "$$binaries" $(DEB)

.PHONY: clean
clean: ## remove everything that was built
	rm -rf .build
