# SPDX-License-Identifier: Apache-2.0
# Everything a developer or CI does has a target here; `make help` lists them.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

# One cache folder for tools and builds, so that a fresh clone is not a cold build.
export ODRADEK_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/odradek
export CARGO_TARGET_DIR ?= $(ODRADEK_CACHE)/target
export CARGO_TERM_PROGRESS_WHEN ?= never

.PHONY: run
run: setup-base ## Builds and starts a broker on this machine (odradek dev); ends with Ctrl-C.
	cargo build --release --locked -p odradek
	@exec $(CARGO_TARGET_DIR)/release/odradek dev $(ARGS)

.PHONY: test
test: setup-test ## All quick tests: unit, property, codec, crash, real clients, the console in Chromium, operator on a real API server.
	tools/checks/test

##@ Models, simulation and fuzzing

.PHONY: model
model: setup-base ## Searches the states of the coordination model, up to ODRADEK_STATES for each of its bounds.
	cargo test --locked --release -p odradek-sim --test model -- --ignored --nocapture

.PHONY: log-model
log-model: setup-base ## Compares 100,000 random histories of a log with its model, with a fault at any file operation; finds the planted bugs.
	ODRADEK_LOG_SEEDS=$(or $(SEEDS),0..100000) cargo test --locked --release -p odradek-log --features planted-bugs --test model -- --nocapture

.PHONY: sim
sim: setup-base ## Runs 10,000 random histories of the quorum, then finds every planted mistake; 10,000 of whole clusters.
	ODRADEK_SEEDS=$(or $(SEEDS),0..10000) cargo test --locked --release -p odradek-sim --test quorum -- --include-ignored --nocapture
	ODRADEK_CLUSTER_SEEDS=$(or $(SEEDS),0..10000) cargo test --locked --release -p odradek-sim --test cluster -- --nocapture

.PHONY: sim-mistakes
sim-mistakes: setup-base ## Looks for every planted mistake of replicas and controller in histories of clusters; ODRADEK_MISTAKE=part of a name.
	cargo test --locked --release -p odradek-sim --test cluster -- --ignored --nocapture

.PHONY: fuzz
fuzz: setup-base ## Runs each fuzz target for FUZZ_SECONDS (default 60); ARGS=names of targets, or --help.
	tools/checks/fuzz $(ARGS)

##@ Scenarios with the operator

# The images that `make images` builds. Only consoles need the image `odradek`.
SERVER_IMAGES = odradek-broker odradek-operator
IMAGES = $(SERVER_IMAGES) odradek
E2E_IMAGES = $(SERVER_IMAGES) $(if $(filter --include-ignored,$(ARGS))$(findstring console,$(ARGS)),odradek)

# The scenarios also need the next minor version of the brokers and the operator: the same sources with another name. The long
# scenario `updates_…` needs the next two.
LATER_MINORS = 1 $(if $(filter --include-ignored updates%,$(ARGS)),2)
LATER_VERSIONS = $(foreach later,$(LATER_MINORS),$(shell awk -F'[".]' '/^version = /{print $$2 "." $$3+$(later) ".0"}' Cargo.toml))

# Selects the packages and features of `make test`, so that no dependency is compiled again. The simulation has a test `cluster` too.
E2E_TESTS = cargo test --locked --workspace --exclude odradek-sim --features odradek-wire/java,odradek-e2e/kubernetes

.PHONY: e2e
e2e: setup-e2e ## Scenarios on a real multi-node Kubernetes with real pods; ARGS=name, or --include-ignored for the long ones too.
	for version in $(LATER_VERSIONS); do \
		ODRADEK_VERSION=$$version tools/checks/test-programs; \
		ODRADEK_VERSION=$$version ODRADEK_PROFILE=debug tools/release/images $(SERVER_IMAGES); \
	done
	tools/checks/test-programs
	ODRADEK_PROFILE=debug tools/release/images $(E2E_IMAGES)
	ODRADEK_BROKER_BIN=$(CARGO_TARGET_DIR)/debug/odradek-broker \
	$(E2E_TESTS) --test site --test teardown --test brokers --test cluster -- --test-threads=1 $(ARGS)

.PHONY: check-outages
check-outages: setup-test ## Brokers, API server and network fail in every way we know, while clients write; ARGS=name.
	cargo build --quiet --locked --release -p odradek-broker
	ODRADEK_BROKER_BIN=$(CARGO_TARGET_DIR)/release/odradek-broker \
	$(E2E_TESTS) --test site --test brokers -- $(or $(ARGS),--include-ignored)

.PHONY: demo
demo: setup-e2e ## Three brokers on a real Kubernetes are changed, killed and drained under load; KEEP=1 leaves it up.
	$(MAKE) --no-print-directory images IMAGES="$(SERVER_IMAGES)"
	cargo run --quiet --locked -p odradek-e2e --bin odradek-demo

.PHONY: demo-down
demo-down: ## Removes what KEEP=1 make demo left up, also when that was killed.
	cargo run --quiet --locked -p odradek-e2e --bin odradek-demo -- --down

##@ Checks with Kafka's clients and tools

.PHONY: check-clients
check-clients: setup-clients ## 10,000 records with Java's console tools, kcat and librdkafka, each codec; franz-go, if there is Go.
	tools/checks/clients

.PHONY: check-failover
check-failover: setup-clients ## Three brokers, 20 kills, librdkafka and Java's client: nothing acknowledged is lost.
	tools/checks/failover

.PHONY: check-clients-failover
check-clients-failover: setup-clients ## Five clients with default settings, 20 kills: how long their partitions stand still; ARGS=--help for more.
	cargo build --quiet --locked --release -p odradek-broker -p odradek-failover
	ODRADEK_BROKER_BIN=$(or $(ODRADEK_BROKER_BIN),$(CARGO_TARGET_DIR)/release/odradek-broker) \
	ODRADEK_FAILOVER_WRITERS="$$(tools/setup/failover-writers)" $(CARGO_TARGET_DIR)/release/odradek-failover $(ARGS)

.PHONY: check-tools
check-tools: setup-clients ## Kafka's administration tools against three brokers and three of Kafka's, outputs compared.
	tools/checks/tools

.PHONY: check-ecosystem
check-ecosystem: setup-ecosystem ## Kafka Connect between two databases, and MirrorMaker 2, while brokers are killed.
	tools/checks/ecosystem

.PHONY: check-migration
check-migration: setup-migration ## Move topics, users and running clients from Apache Kafka and back, by the commands of docs/migrate.md.
	tools/checks/ecosystem migration

.PHONY: check-exactly-once
check-exactly-once: setup-exactly-once ## Transactions of Kafka Streams, Java's client, librdkafka and franz-go, while clients and brokers are killed.
	tools/checks/exactly-once

.PHONY: check-exactly-once-frameworks
check-exactly-once-frameworks: setup-frameworks ## Transactions of Apache Flink, Spring and Kafka Connect, whose processes fail.
	tools/checks/exactly-once frameworks

.PHONY: check-upgrade
check-upgrade: setup-clients ## Upgrades three brokers of an earlier version under load, and raises the feature level; FROM=commit.
	tools/checks/upgrade $(FROM)

##@ Other checks, and benchmarks

# The build that is shipped, for what compares a speed with a goal. One selection of packages, so that each is compiled once.
DIST_BUILD = cargo build --quiet --locked --profile dist --features odradek/jemalloc \
	-p odradek -p odradek-broker -p odradek-broker-loss -p odradek-bench -p odradek-isolation --bin odradek --bin odradek-broker

.PHONY: check-isolation
check-isolation: setup-base ## Attacks a broker with every request, with and without an account, while other clients are measured; ARGS=--help for more.
	$(DIST_BUILD) --bin odradek-isolation
	ODRADEK_BIN=$(or $(ODRADEK_BIN),$(CARGO_TARGET_DIR)/dist/odradek) \
	ODRADEK_BROKER_BIN=$(or $(ODRADEK_BROKER_BIN),$(CARGO_TARGET_DIR)/dist/odradek-broker) \
	$(CARGO_TARGET_DIR)/dist/odradek-isolation $(ARGS)

.PHONY: check-monitoring
check-monitoring: setup-test ## A real Prometheus scrapes brokers and operator: dashboards, alerts with real faults, the cost of a scrape; ARGS=name.
	tools/checks/monitoring $(ARGS)

.PHONY: check-gitops
check-gitops: setup-test ## Argo CD's health script and Flux's kstatus judge ten life cycles; the samples, Kustomize, kubectl diff; ARGS=name.
	$(E2E_TESTS) --test api_server_gitops -- --include-ignored --nocapture --test-threads=1 $(ARGS)

.PHONY: check-console
check-console: setup-console ## The console in Chromium: keyboard, hostile records, accounts, layout, failures, speed; ARGS=name, or --help.
	tools/checks/console $(ARGS)

.PHONY: bench
bench: setup-bench ## Measures Odradek beside Apache Kafka in one run and prints the ratios; ARGS=--help for more.
	$(DIST_BUILD) --bin odradek-bench --bin odradek-broker-loss
	ODRADEK_BIN=$(or $(ODRADEK_BIN),$(CARGO_TARGET_DIR)/dist/odradek) \
	ODRADEK_BROKER_BIN=$(or $(ODRADEK_BROKER_BIN),$(CARGO_TARGET_DIR)/dist/odradek-broker) \
	ODRADEK_BROKER_LOSS_BIN=$(or $(ODRADEK_BROKER_LOSS_BIN),$(CARGO_TARGET_DIR)/dist/odradek-broker-loss) \
	$(CARGO_TARGET_DIR)/dist/odradek-bench $(ARGS)

##@ Images and releases

# `odradek` is built by itself, as by `make run`, so that the features of its dependencies do not change the other programs.
.PHONY: image-programs
image-programs: setup-base
	cargo build --quiet --locked --release $(addprefix -p ,$(SERVER_IMAGES))
	$(if $(filter odradek,$(IMAGES)),cargo build --quiet --locked --release -p odradek)

.PHONY: images
images: setup-images image-programs ## Builds the container images and prints their sizes.
	tools/release/images $(IMAGES)

.PHONY: dist
dist: image-programs ## Lays out the root folders that the images are copied from.
	tools/release/dist $(IMAGES)

# The folder of a release, and the registry with the path below which its images and charts will be published.
RELEASE ?= $(CARGO_TARGET_DIR)/release-files
REGISTRY ?= localhost

.PHONY: release
release: setup-release ## Writes all files of a release to one folder, reproducibly; REGISTRY=host/path, RELEASE=folder (docs/releasing.md).
	$(if $(PROGRAMS),,tools/release/programs)
	tools/release/files "$(or $(PROGRAMS),$(CARGO_TARGET_DIR)/reproducible/dist)" "$(REGISTRY)" "$(RELEASE)"

.PHONY: check-release
check-release: setup-release ## Checks the folder of `make release`: paths, a bare Debian, a container, Kubernetes, a second build; ARGS=name, or --help.
	@tools/setup/install release-checks
	tools/release/check "$(RELEASE)" $(ARGS)

# The part `kubernetes` of `make check-release`.
.PHONY: check-release-on-kubernetes
check-release-on-kubernetes: setup-e2e
	E2E_CLUSTER=own E2E_KUBECONFIG= ODRADEK_RELEASE="$(abspath $(RELEASE))" \
	$(E2E_TESTS) --test cluster -- a_release_is_installed_from_a_registry

##@ Source tree

.PHONY: generate
generate: ## Generates the CRDs, the CRD chart and manifests/install.yaml from the Rust types; files for GitOps; dashboards and manifests/monitoring.yaml.
	cargo run --quiet --locked -p odradek-crds --example generate
	cargo run --quiet --locked -p odradek-crds --example generate_gitops
	cargo run --quiet --locked -p odradek-monitoring --example generate_monitoring

.PHONY: lint
lint: setup-lint ## Format, clippy with warnings denied, licences and sources of dependencies, spelling, TOML, shell scripts.
	cargo fmt --all --check
	cargo clippy --quiet --locked --workspace --all-targets -- -D warnings
	tools/checks/deny
	tools/checks/text
	tools/checks/shell

.PHONY: format
format: ## Formats the code.
	cargo fmt --all

# `make help` lists these targets first. Every other target with a `##` comment is listed under the `##@` heading above it.
EVERYDAY_TARGETS = run test e2e lint format

.PHONY: help
help: ## Lists these targets.
	@awk -F ':.*## ' -v everyday='$(EVERYDAY_TARGETS)' ' \
		BEGIN { count = split(everyday, names, " "); for (i = 1; i <= count; i++) first[names[i]] = "" } \
		/^##@ / { rest = rest "\n" substr($$0, 5) "\n" } \
		/^[a-z0-9-]+:.*## / { \
			line = sprintf("  make %-23s %s\n", $$1, $$2); \
			if ($$1 in first) first[$$1] = line; else rest = rest line \
		} \
		END { print "Every day"; for (i = 1; i <= count; i++) printf "%s", first[names[i]]; printf "%s", rest } \
	' $(MAKEFILE_LIST)

.PHONY: setup-base setup-test setup-clients setup-ecosystem setup-migration setup-exactly-once setup-frameworks setup-console setup-bench setup-images setup-release setup-e2e setup-lint
setup-base:
	@tools/setup/install base
setup-test:
	@tools/setup/install base clients control-plane monitoring browser
setup-clients:
	@tools/setup/install base clients
setup-ecosystem:
	@tools/setup/install base clients databases migration
setup-migration:
	@tools/setup/install base clients migration
setup-exactly-once:
	@tools/setup/install base clients streams
setup-frameworks:
	@tools/setup/install base clients frameworks
setup-console:
	@tools/setup/install base clients browser
setup-bench:
	@tools/setup/install base clients bench
setup-images:
	@tools/setup/install base images
setup-release:
	@tools/setup/install base release
setup-e2e:
	@tools/setup/install base clients images kubernetes
setup-lint:
	@tools/setup/install base lint
