# Two commands do everything on a machine that has Python 3.14 or newer and make: `make up` and `make test`.

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
NODES ?= 6
# Where `make up` serves the whole cluster as one server; empty: nowhere.
PROXY_PORT ?= 7379
# Always passed to ctl, because SHOAL_DIR may name another cluster.
CLUSTER_DIR := data/shoal
CLUSTER := $(CLUSTER_DIR)/cluster.json
# How many processes run tests side by side: three for each core, since many wait for servers.
JOBS ?= $(shell echo $$(($$(nproc 2> /dev/null || getconf _NPROCESSORS_ONLN) * 3)))
# Which versions pip may install: those that were tested, unless said otherwise.
VERSIONS ?= --constraint constraints.txt

.PHONY: help up down test guarantees costly threaded slow counts recount soak sanitize portable macos arm peers check format bench figures package wheel newest constraints clean editable extensions

help:
	@echo "make up           install what is missing, start a six-node cluster on this machine, say how to connect;"
	@echo "                  PROXY_PORT=7380: the port that serves the whole cluster, instead of 7379"
	@echo "make down         stop that cluster and remove its data"
	@echo "make test         install what is missing and run the quick tests on all cores; JOBS=0: one after the other;"
	@echo "                  TESTS=PATH: the tests there instead, all but the slow ones"
	@echo "make guarantees   run the other tests of durability, atomic commit, failover, recovery from files and access"
	@echo "make costly       run the costly tests of everything else; TESTS=PATH: only those"
	@echo "make slow         run the long tests, and further seeds and cases of the others; TESTS=PATH: only those"
	@echo "make threaded     run the tests of real nodes with four worker threads in each; TESTS=PATH: those instead"
	@echo "make counts       compare the instructions of common requests with tests/bench/instructions.txt (valgrind)"
	@echo "make recount      rewrite that table"
	@echo "make soak         all tests, with new seeds and ten million random commands; SHOAL_SOAK_S=3600 lets the"
	@echo "                  test of a whole cluster, and each mixed workload with redis-server, run for an hour"
	@echo "make sanitize     run the tests of compiled code under ASan, UBSan and ThreadSanitizer (gcc);"
	@echo "                  TESTS=PATH: those instead; SANITIZERS=address or thread: only that run"
	@echo "make portable     run a cluster and the tests of the server on the implementation for systems other than Linux;"
	@echo "                  TESTS=PATH: only those"
	@echo "make macos        compile every module for macOS on ARM, and check the types for it (micromamba)"
	@echo "make arm          build for ARM Linux, and test under qemu beside x86 nodes (Debian on x86-64)"
	@echo "make peers        install the newest Redis and Valkey into build/peers, for tests beside them (micromamba)"
	@echo "make check        ruff, cython-lint, mypy --strict, the rules on imports, and removals that are due"
	@echo "make format       let ruff format the code"
	@echo "make docs         build the manual as a searchable site in build/site; fails on a broken link"
	@echo "make bench        one node beside Valkey and Redis: rates, latency, memory, the CPU of every state and command;"
	@echo "                  then clusters of up to 250 real and 1,000 simulated nodes"
	@echo "make figures      measure docs/performance.md again, on an idle machine; ONLY='memory failover': those sections"
	@echo "make package      test the sdist and the plain build; install the wheel elsewhere and use it, also with Celery, RQ,"
	@echo "                  BullMQ (npm), Django, RedisVL, LangGraph, LangChain, LlamaIndex and Redis OM"
	@echo "make deploy-test  run the image and the Compose files on the local Docker engine; without one, or with ENGINE=guest,"
	@echo "                  in an emulated guest, which also runs the systemd units; ONLY=WORD: tests with that in their name"
	@echo "make wheel        build a manylinux wheel into dist/, which installs without a compiler"
	@echo "make newest       run the tests with the newest versions that pyproject.toml allows"
	@echo "make constraints  write the versions that make newest has tested into constraints.txt"
	@echo "make clean        remove the virtual environment and caches"

$(VENV)/bin/python:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 6))' 2> /dev/null \
	  || { echo "error: $(PYTHON) is missing or too old; name another with PYTHON=/path/to/python3" >&2; exit 1; }
	@$(PYTHON) tools/build/interpreter.py
	@echo "Making an environment for Python in $(VENV) ..."
	@$(PYTHON) -c 'import ensurepip' 2> /dev/null && $(PYTHON) -m venv --without-pip $(VENV) \
	  || { rm -rf $(VENV); echo "Python's venv module is missing (on Debian: apt-get install python3-venv)"; exit 1; }

# Nodes start in half the time when nobody has to compile; an editable installation leaves that to the first import.
BYTECODE = $(BIN)/python -m compileall -q node gossip ctl shoal

# What is compiled. A module whose source is gone also calls for a build, which removes it.
SOURCES := $(shell find node -name "*.pyx" -o -name "*.pxd" -o -name "*.h")
ORPHANS := $(filter-out $(SOURCES:.pyx=),$(basename $(basename $(shell find node -name "*.so"))))
COMPILED := setup.py $(SOURCES) $(if $(ORPHANS),orphans)
.PHONY: orphans

# Python compiles what is used of packages when it is used first, which is less than all.
PIP_OPTIONS = --no-compile $(VERSIONS)

# In steps, each with its line: $(1) is an extra, or nothing. Dependencies come first, so that one that cannot be
# installed stops this before the long compilation.
define INSTALL_ALL
	@echo "Fetching the tools of the build ..."
	@$(BIN)/python tools/build/needs --tools $(PIP_OPTIONS)
	@tools/build/headers $(BIN)/python
	@echo "Installing the packages that Shoal needs into $(VENV) ..."
	@$(BIN)/python tools/build/needs $(1:%=--extra %) $(PIP_OPTIONS)
	@echo "Installing Shoal ..."
	@$(MAKE) --no-print-directory --jobs 2 editable extensions
endef

COMPILE = @$(BIN)/python setup.py --quiet build_ext --inplace

# Where nothing has changed but what is compiled, pip has nothing to do.
INSTALL = $(if $(filter-out $(COMPILED),$?),$(INSTALL_ALL),$(COMPILE))

# Beside the compilation, which begins on one core.
editable:
	@SHOAL_COMPILED_APART=yes $(BIN)/python tools/build/install --no-deps --no-build-isolation --use-pep517 --editable .
	@$(BYTECODE)

extensions:
	$(COMPILE)

# pip, setuptools and Cython start several times, and are compiled once.
$(VENV)/installed $(VENV)/installed-for-tests: export PYTHONDONTWRITEBYTECODE =

$(VENV)/installed: pyproject.toml constraints.txt $(COMPILED) | $(VENV)/bin/python
	$(call INSTALL)
	@touch $@

# Collecting a few tests compiles pytest and the fixtures. Else each of its processes would do so at the same time.
$(VENV)/installed-for-tests: pyproject.toml constraints.txt $(COMPILED) | $(VENV)/bin/python
	$(call INSTALL,test)
	@echo "Compiling the test tools ..."
	@$(BIN)/python -m pytest --collect-only -qq tests/support tests/node/resp > /dev/null || true
	@touch $(VENV)/installed $@

# A cluster that is there already is started again, with what it holds.
up: $(VENV)/installed
	@if [ -e $(CLUSTER) ]; then $(BIN)/ctl cluster start --dir $(CLUSTER_DIR); \
	else $(BIN)/ctl cluster create --dir $(CLUSTER_DIR) --nodes $(NODES) $(PROXY_PORT:%=--proxy-port %) --yes; fi
	@echo "Here too:       make down; and '. $(BIN)/activate' puts ctl on the path"

down: $(VENV)/installed
	@if [ -e $(CLUSTER) ]; then $(BIN)/ctl cluster destroy --dir $(CLUSTER_DIR) --yes; \
	else echo "There is no cluster to remove"; fi

PYTEST_PARALLEL = $(BIN)/python -m pytest --numprocesses $(JOBS) --no-loadscope-reorder --durations 10

# Tests are compiled once, not in every process of every run.
test guarantees costly threaded slow: export PYTHONDONTWRITEBYTECODE =

test: $(VENV)/installed-for-tests
	@$(BYTECODE)
	@$(PYTEST_PARALLEL) $(if $(TESTS),-m "not slow" $(TESTS),--suite quick --fixed-shares)

guarantees: $(VENV)/installed-for-tests
	@$(PYTEST_PARALLEL) --suite guarantee $(TESTS)

# pytest exits with 5 if TESTS has no costly test.
costly: $(VENV)/installed-for-tests
	@$(PYTEST_PARALLEL) --suite costly $(TESTS) || [ $$? = 5 ]

threaded: export SHOAL_WORKER_THREADS = 4
threaded: $(VENV)/installed-for-tests
	@$(PYTEST_PARALLEL) -m "not slow" $(or $(TESTS),tests/integration tests/random/test_copies.py tests/random/test_replies.py)

# These tests keep a core busy. The installations are left to make package.
slow: JOBS = auto
slow: $(VENV)/installed-for-tests
	@$(PYTEST_PARALLEL) --suite slow --ignore tests/shoal/test_installation.py $(TESTS)

counts: $(VENV)/installed-for-tests
	@$(BYTECODE)
	@$(BIN)/python tests/bench/instructions.py

recount: $(VENV)/installed-for-tests
	@$(BYTECODE)
	@$(BIN)/python tests/bench/instructions.py --write

# Both files of tests/random send this many.
soak: export SHOAL_RANDOM_COMMANDS ?= 5000000
soak: export SHOAL_SOAK_S ?= 600
soak: export SHOAL_SEED ?= $(shell date +%s)
soak: $(VENV)/installed-for-tests
	@$(BIN)/python -m pytest

sanitize: $(VENV)/installed-for-tests
	@$(BIN)/python tests/support/sanitized.py $(TESTS)

portable: $(VENV)/installed-for-tests
	@VENV=$(VENV) JOBS=$(JOBS) .ci/portable $(TESTS)

macos: $(VENV)/installed-for-tests
	@VENV=$(VENV) .ci/macos

arm: $(VENV)/installed-for-tests
	@VENV=$(VENV) .ci/arm

# Tests beside these servers are skipped where they are not installed. Versions: those that were tried.
PEERS := build/peers
peers: $(PEERS)/redis-8 $(PEERS)/valkey-9 $(PEERS)/compose $(PEERS)/kubernetes $(PEERS)/actionlint $(PEERS)/geckodriver

$(PEERS)/redis-8: PACKAGE = redis-server=8.8
$(PEERS)/valkey-9: PACKAGE = valkey-server=9.1
$(PEERS)/kvrocks: PACKAGE = kvrocks=2.14
$(PEERS)/compose: PACKAGE = docker-compose=5.5
$(PEERS)/compose-2: PACKAGE = docker-compose=2.40.1
$(PEERS)/kubernetes: PACKAGE = kubernetes-server=1.34 kubernetes-client=1.34 kubernetes-helm=4.2 etcd=3.4
$(PEERS)/actionlint: PACKAGE = actionlint=1.7.12 shellcheck=0.11
$(PEERS)/geckodriver: PACKAGE = geckodriver=0.37
$(PEERS)/redis-8 $(PEERS)/valkey-9 $(PEERS)/kvrocks $(PEERS)/compose $(PEERS)/compose-2 $(PEERS)/kubernetes $(PEERS)/actionlint $(PEERS)/geckodriver:
	@command -v micromamba > /dev/null || { echo "micromamba is not installed (https://mamba.readthedocs.io)"; exit 1; }
	@echo "Fetching $(PACKAGE) ..."
	@micromamba create --yes --quiet --prefix $@ --channel conda-forge $(PACKAGE)

# Each of the checks uses one core.
CHECKS := check-types check-cython check-python check-imports
.PHONY: $(CHECKS)
check: $(VENV)/installed-for-tests
	@$(MAKE) --no-print-directory --jobs 2 $(CHECKS)

check-types:
	@$(BIN)/mypy

check-cython:
	@PATH="$(BIN):$$PATH" cython-lint node

check-python:
	@$(BIN)/ruff check .
	@$(BIN)/ruff format --check .
	@$(BIN)/python .ci/removals

check-imports:
	@$(BIN)/python .ci/layers

format: $(VENV)/installed-for-tests
	@$(BIN)/ruff check --fix --quiet . ; $(BIN)/ruff format --quiet .

# MkDocs has its own environment and pins, so that it constrains neither the tests nor the applications of make package.
DOCS_VENV := $(VENV)/docs
DOCS_PINS := tools/docs/constraints.txt
DOCS_EXTRA := import tomllib; print(*tomllib.load(open("pyproject.toml", "rb"))["project"]["optional-dependencies"]["docs"])

$(DOCS_VENV)/installed: pyproject.toml $(DOCS_PINS) | $(VENV)/bin/python
	@echo "Installing MkDocs into $(DOCS_VENV) ..."
	@$(BIN)/python -m venv --without-pip $(DOCS_VENV)
	@$(DOCS_VENV)/bin/python tools/build/install --no-compile $(if $(VERSIONS),--constraint $(DOCS_PINS)) \
	  $$($(BIN)/python -c '$(DOCS_EXTRA)')
	@touch $@

.PHONY: docs
docs: $(DOCS_VENV)/installed
	@$(DOCS_VENV)/bin/mkdocs build
	@echo "To read and search it: $(PYTHON) -m http.server --bind 127.0.0.1 --directory build/site"

bench: $(VENV)/installed-for-tests
	@$(BIN)/python tests/bench/bench.py
	@$(BIN)/python tests/bench/states.py --cpu 0
	@$(BIN)/python tests/bench/steady.py
	@$(BIN)/python tests/bench/expiry.py
	@$(BIN)/python tests/bench/workers.py
	@$(BIN)/python tests/bench/workers.py --others
	@$(BIN)/python tests/bench/proxy.py
	@$(BIN)/python tests/bench/one_address.py --cpu 0
	@$(BIN)/python tests/bench/corners.py --cpu 0
	@$(BIN)/python tests/bench/safety.py
	@$(BIN)/python tests/bench/search.py
	@$(BIN)/python tests/bench/messages.py --cpu 0
	@$(BIN)/python tests/bench/testing.py
	@$(BIN)/python tests/bench/connecting.py --cpu 0
	@$(BIN)/python tests/bench/commands.py --cpu 0 --table
	@$(BIN)/python tests/bench/module_types.py --cpu 0
	@$(BIN)/python tests/bench/migration.py
	@$(BIN)/python tests/bench/live_import.py
	@$(BIN)/python tests/bench/archive.py
	@$(BIN)/python tests/bench/replay.py
	@$(BIN)/python tests/bench/key_browser.py
	@$(BIN)/python tests/bench/verify.py
	@$(BIN)/python tests/bench/recall.py
	@$(BIN)/python tests/bench/indexed_writes.py
	@$(BIN)/python tests/bench/peaks.py
	@$(BIN)/python tests/bench/replicas.py
	@$(BIN)/python tests/bench/containers.py peaks
	@$(BIN)/python tests/bench/containers.py capacity
	@$(BIN)/python tests/bench/verbs.py
	@$(BIN)/python tests/bench/large.py
	@$(BIN)/python tests/bench/search_shards.py
	@$(BIN)/python tests/bench/fragmentation.py

# Without this sample only the section on compression fails, so the others still run.
EARTHQUAKES := build/samples/earthquakes.json
$(EARTHQUAKES):
	@mkdir -p $(@D)
	-@cd $(@D) && tar -xzf "$$(npm pack --silent vega-datasets@3.2.1)" --strip-components 2 package/data/$(@F)

figures: $(VENV)/installed-for-tests $(PEERS)/redis-8 $(PEERS)/valkey-9 $(PEERS)/kvrocks $(PEERS)/kubernetes $(EARTHQUAKES)
	@$(BYTECODE)
	@$(BIN)/python tests/bench/figures.py $(ONLY)

package: $(VENV)/installed-for-tests
	@$(BIN)/python -m pytest tests/shoal/test_installation.py

.PHONY: deploy-test
deploy-test: $(VENV)/installed-for-tests
	@tests/deploy/real/run $(BIN)/python $(if $(ONLY),-k '$(ONLY)')

wheel: $(VENV)/installed
	@tools/build/wheel $(BIN)/python dist

# It fails when a new release of a dependency breaks something. Cython stays at its pin.
NEWEST := build/newest
newest:
	@rm -rf $(NEWEST)
	@$(MAKE) --no-print-directory test guarantees costly docs VENV=$(NEWEST) VERSIONS=
	@touch $(NEWEST)/tested

constraints:
	@[ -e $(NEWEST)/tested ] || { echo "First run make newest, until its tests pass"; exit 1; }
	@{ echo "# The versions that were tested: make up, make test and the image install these."; \
	   echo "# Written by make constraints."; \
	   $(NEWEST)/bin/python -m pip --disable-pip-version-check freeze --exclude-editable; } > constraints.txt
	@{ echo "# The versions that make docs installs, in an environment of its own."; \
	   echo "# Written by make constraints."; \
	   $(NEWEST)/docs/bin/python -m pip --disable-pip-version-check freeze; } > $(DOCS_PINS)

clean:
	@rm -rf $(VENV) build $(shell find node -name '*.so') *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
