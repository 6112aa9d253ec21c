# The project's commands, the same locally and in CI. `make help` lists them.

VENV := .venv
BIN := $(VENV)/bin
SEEDS ?= 0-1999
DEMO ?= shop
NODES ?= 1
DEMO_EXIT ?=
ARGS ?=
AREA ?=
NACOS_JAR ?= nacos-server.jar

.DEFAULT_GOAL := help
.PHONY: help run test oldest compat soak zoo check lint format sim bench figures docs references site proto manifests lock audit release clean distclean venv venv-dev venv-oldest
.PHONY: test-all test-rest test-e2e test-console test-privileged test-release test-sim test-compiled test-java test-site test-image

help: ## Show this list
	@echo "ss-govern: make targets"
	@sed -n 's/^\([a-z0-9-]*\):.*## \(.*\)/  make \1	\2/p' Makefile | expand -t 24
	@echo
	@echo "Start with: make run"

venv:
	@scripts/venv.sh run

venv-dev:
	@scripts/venv.sh dev

venv-oldest: venv-dev
	@scripts/venv.sh oldest

run: venv ## Install and run a demo until Ctrl-C: DEMO=shop or registry, NODES=1, DEMO_EXIT=1 to end
	@echo "==> run: the $(DEMO) demo in .run/$(if $(filter shop,$(DEMO)), (for kill -9 and failover: make run DEMO=registry NODES=3))"
	@$(BIN)/ss-govern demo $(DEMO) --data-dir .run --nodes $(NODES) $(if $(DEMO_EXIT),--exit) $(ARGS)

# The tests import a small part of the installed packages, and compile that part themselves.
test: export PIP_COMPILE ?= false
test: venv-dev ## Lint, the fast tests, and each feature with real processes; needs only Python
	@scripts/test.sh test

test-all: test ## Everything that CI runs: make test, then make test-rest
	@$(MAKE) --no-print-directory test-rest

test-rest: venv-oldest ## The test targets below, and make oldest
	@scripts/test.sh rest

test-e2e: venv-dev ## The other tests with real processes; some need databases, nginx or Prometheus
	@scripts/test.sh e2e

test-console: venv-dev ## The console in a browser, and the format of CSS and JavaScript; needs Chromium and npm
	@scripts/test.sh console

test-privileged: venv-dev ## Partitions, full disks and power cuts; needs root
	@scripts/test.sh privileged

test-release: venv-dev ## Build a release, install it and use it
	@scripts/test.sh release

test-sim: venv-dev ## Long simulations, planted bugs and more seeds
	@scripts/test.sh sim

test-compiled: venv-dev ## The compiled hot path, its sanitizers, and the same in pure Python; needs GCC
	@scripts/test.sh compiled

test-java: venv-dev ## The Spring starter; needs a JDK and Maven
	@scripts/test.sh java

test-site: venv-dev ## The manual's site, its links and its search
	@scripts/test.sh site

oldest: venv-oldest ## Test the SDK with the oldest libraries that it allows
	@scripts/test.sh oldest

compat: venv-dev ## Test with other projects' real clients and servers, and resume; needs Java, Go and Node.js
	@AREA=$(AREA) scripts/compat.sh $(ARGS)

test-image: venv-dev ## Run the compose files on Docker, and the chart on three kubelets; needs root
	@tests/image/bed/build.sh
	@$(BIN)/pytest -v -s --durations=0 --durations-min=5 tests/image $(ARGS)

soak: venv-dev ## Run everything under churn and kills, and look for losses and leaks: MINUTES=70
	@$(BIN)/pytest -q -s --log-level CRITICAL tests/soak/soak.py

zoo: venv-dev ## Roll out bad and good releases, and print what the judge caught; needs Maven
	@$(BIN)/python -m benchmarks.zoo $(ARGS)

check: venv-dev ## Lint and the fast tests; with AREA=nacos, that area's tests of every tier instead
	@scripts/test.sh $(if $(AREA),area $(AREA),check)

lint: venv-dev ## Style, types, import contracts and cycles, generated code
	@scripts/test.sh lint

format: venv-dev ## Rewrite the code in the project's format
	@echo "==> format: ruff"
	@$(BIN)/ruff format .
	@$(BIN)/ruff check --fix --quiet . || true
	@echo "==> format: templates"
	@scripts/format_web.sh templates
	@echo "==> format: CSS and JavaScript"
	@if command -v npm >/dev/null; then scripts/format_web.sh assets; else echo "    skipped: needs npm"; fi

sim: venv-dev ## Simulate with many seeds: make sim SEEDS=0-1999
	@echo "==> sim: seeds $(SEEDS); a failure prints the seed that reproduces it"
	@$(BIN)/python -m ssgovern_sim --seeds $(SEEDS) $(ARGS)

bench: venv-dev ## Measure against etcd and ZooKeeper, print the table
	@echo "==> bench: needs an idle machine, and minutes for each case; ARGS='--only NAME' runs one"
	@$(BIN)/python -m benchmarks $(ARGS)

figures: venv-dev ## Measure the published figures and write their tables: NACOS_JAR=nacos-server.jar
	@echo "==> figures: needs an idle machine for about two hours"
	@$(BIN)/python -m benchmarks.figures $(if $(NACOS_JAR),--nacos-jar=$(NACOS_JAR)) $(ARGS)

docs: venv-dev ## Check the links in the documents
	@echo "==> docs: links"
	@$(BIN)/python scripts/check_docs.py

references: venv-dev ## Generate the references of commands, settings, limits and HTTP, and the diagrams
	@echo "==> references: docs/en/reference/"
	@PYTHONPATH=scripts $(BIN)/python -m manual.references

site: venv-dev ## Build the manual as a searchable site in site/, and check its links
	@PYTHONPATH=scripts $(BIN)/python -m manual

manifests: venv-dev ## Put the version into the Helm chart, and render deploy/kubernetes/ from it
	@echo "==> manifests: deploy/"
	@$(BIN)/python scripts/manifests.py

proto: venv-dev ## Generate the protobuf code from proto/
	@echo "==> proto: src/ssgovern/wire/pb"
	@$(BIN)/python scripts/generate_protobuf.py

lock: ## Lock the newest versions that pyproject.toml allows, in requirements/; ARGS=--keep only adds
	@UNLOCKED=1 scripts/venv.sh dev
	@echo "==> lock: requirements/ (a minute)"
	@$(BIN)/python scripts/lock.py $(ARGS)

audit: venv-dev ## Audit the locked versions: yanked, outdated, licences, hashes
	@echo "==> audit: querying the package index (a minute)"
	@$(BIN)/python scripts/audit.py

release: venv-dev ## Build wheel, source package, SBOM, release notes and checksums in dist/
	@echo "==> release: dist/, from the current commit"
	@$(BIN)/python scripts/release.py $(ARGS)

clean: ## Remove caches, demo data and build output
	@echo "==> clean: caches, .run, .bench, .compat, .reports, dist, site"
	@rm -rf .run .bench .compat .reports dist site .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	@find src simulator tests scripts benchmarks -name __pycache__ -type d -prune -exec rm -rf {} + 2>/dev/null || true

distclean: clean ## Like clean, and also remove the virtual environment
	@echo "==> distclean: $(VENV)"
	@rm -rf $(VENV)
