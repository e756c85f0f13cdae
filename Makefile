# SPDX-License-Identifier: Apache-2.0
# Everything a developer or CI does has a target here; `make help-all` lists them.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

# One cache folder for tools and builds, so that a fresh clone is not a cold build.
export ODRADEK_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/odradek
export CARGO_TARGET_DIR ?= $(ODRADEK_CACHE)/target

# Begins a line that calls a function of this file, which has all selections of packages.
BUILD = . tools/checks/build.sh &&
# The brokers as they are shipped, for what compares a speed with a goal. The names of more programs may follow.
DIST_BUILD = $(BUILD) build_dist odradek odradek-broker

# `make help` lists only these targets. `make help-all` adds every other target with a `##` comment, under the `##@` heading above it.
EVERYDAY_TARGETS = run test test-all e2e check-due lint format generate docs kind demo help-all

.PHONY: run
run: setup-base ## Builds and starts a broker on this machine (odradek dev); ends with Ctrl-C.
	@test -x $(CARGO_TARGET_DIR)/debug/odradek || \
		echo "run: the first build takes up to 15 minutes on two slow cores. Cargo names each crate that it starts; odradek is the last one."
	@$(BUILD) build_dev $(if $(findstring --capture,$(ARGS)),--features odradek/capture)
	@exec $(CARGO_TARGET_DIR)/debug/odradek dev $(ARGS)

.PHONY: test
test: setup-base ## Unit tests, models, simulations, and real brokers with librdkafka; needs only what `make run` needs; ARGS=name.
	tools/checks/test $(ARGS)

.PHONY: test-all
test-all: setup-test-all ## `make test`, and clients in other languages, Chromium, Prometheus and a real API server; installs them; ARGS=name.
	tools/checks/test --all $(ARGS)

.PHONY: check-due
check-due: ## The long checks that have waited longest, on a copy; MINUTES=60, ARGS=--list.
	@exec tools/checks/due/main.py $(if $(MINUTES),--minutes $(MINUTES)) $(ARGS)

##@ Models, simulation and fuzzing

.PHONY: model
model: setup-base ## Searches the states of the coordination model, up to ODRADEK_STATES for each of its bounds; then the short histories of a partition.
	$(BUILD) cargo_test_optimised --test sim -- --ignored --nocapture model::
	$(BUILD) ODRADEK_REPLICATION_LENGTH=$(or $(ODRADEK_REPLICATION_LENGTH),6) cargo_test --lib -- --nocapture bounds::no_short_history

.PHONY: log-model
log-model: setup-base ## Compares 100,000 random histories of a log with its model, with a fault at any file operation; finds the planted bugs; corrupts each byte of a log.
	$(BUILD) ODRADEK_LOG_SEEDS=$(or $(SEEDS),0..100000) cargo_test_optimised --test log -- --nocapture model:: corrupt_offsets:: --skip cleaner::

.PHONY: sim
sim: setup-base ## Runs 10,000 random histories of the quorum, then finds every planted bug; the same for consumer and streams groups and the schema registry; 10,000 of whole clusters, and 10,000 more each with queues, with tiered topics, with restores from backups and with mirrors.
	$(BUILD) ODRADEK_SEEDS=$(or $(SEEDS),0..10000) cargo_test_optimised --test sim -- --include-ignored --nocapture quorum::
	$(BUILD) ODRADEK_GROUP_SEEDS=$(or $(SEEDS),0..10000) cargo_test_optimised --test sim -- --nocapture groups::
	$(BUILD) ODRADEK_REGISTRY_SEEDS=$(or $(SEEDS),0..10000) cargo_test_optimised --test sim -- --nocapture registry::
	$(BUILD) ODRADEK_CLUSTER_SEEDS=$(or $(SEEDS),0..10000) cargo_test_optimised --test sim -- --nocapture cluster::
	$(BUILD) ODRADEK_QUEUE_SEEDS=$(or $(SEEDS),0..10000) cargo_test_optimised --test sim -- --nocapture queues::
	$(BUILD) ODRADEK_TIERED_SEEDS=$(or $(SEEDS),0..10000) cargo_test_optimised --test sim -- --nocapture tiered::
	$(BUILD) ODRADEK_BACKUP_SEEDS=$(or $(SEEDS),0..10000) cargo_test_optimised --test sim -- --nocapture backups::
	$(BUILD) ODRADEK_MIRROR_SEEDS=$(or $(SEEDS),0..10000) cargo_test_optimised --test sim -- --nocapture mirrors::

.PHONY: sim-capture
sim-capture: setup-base ## Runs 10,000 random histories of two captures that write one table or one directory of files, and finds their planted bugs.
	$(BUILD) ODRADEK_CAPTURE_SEEDS=$(or $(SEEDS),0..10000) cargo_test --test capture -- --nocapture simulation::

.PHONY: sim-mistakes
sim-mistakes: setup-base ## Looks for every planted bug of replicas, controller, queues, tiered storage, backups and mirrors in histories of clusters; ODRADEK_BUG=part of a name.
	$(BUILD) cargo_test_optimised --test sim -- --ignored --nocapture cluster::
	$(BUILD) cargo_test_optimised --test sim -- --ignored --nocapture queues::
	$(BUILD) cargo_test_optimised --test sim -- --ignored --nocapture tiered::
	$(BUILD) cargo_test_optimised --test sim -- --ignored --nocapture backups::
	$(BUILD) cargo_test_optimised --test sim -- --ignored --nocapture mirrors::

.PHONY: fuzz
fuzz: setup-base ## Runs each fuzz target for FUZZ_SECONDS (default 60); ARGS=names of targets, or --help.
	tools/checks/fuzz $(ARGS)

##@ Scenarios with the operator

# The images that `make images` builds. Only consoles, schema registries, REST proxies and Captures need the image `odradek`.
SERVER_IMAGES = odradek-broker odradek-operator
IMAGES = $(SERVER_IMAGES) odradek odradek-dev
# The restore from a bucket runs if ARGS names it, or selects all long scenarios.
E2E_DISASTER = $(if $(filter-out -%,$(ARGS)),$(findstring disaster,$(ARGS)),$(filter --include-ignored --ignored,$(ARGS)))
E2E_REGISTRY = $(filter --include-ignored --ignored,$(ARGS))$(findstring registry,$(ARGS))$(E2E_DISASTER)
E2E_CONNECT = $(filter --include-ignored --ignored,$(ARGS))$(findstring connect,$(ARGS))$(E2E_DISASTER)
# The scenario of a Capture is a short one, so it also runs if ARGS names none.
E2E_CAPTURE = $(if $(filter-out -%,$(ARGS)),$(findstring capture,$(ARGS))$(findstring bucket,$(ARGS)),all)
# MinIO needs micromamba, so a run of other scenarios does without it.
E2E_MINIO = $(if $(E2E_CAPTURE)$(E2E_DISASTER),setup-minio)
E2E_IMAGES = $(SERVER_IMAGES) $(if $(E2E_CAPTURE)$(E2E_REGISTRY)$(E2E_CONNECT)$(findstring console,$(ARGS))$(findstring proxy,$(ARGS))$(findstring tenants,$(ARGS)),odradek)

# The scenarios also need the next minor version of the brokers and the operator: the same sources with another name. The long
# scenario `updates_…` needs the next two, and `disaster` and `capture` need none.
LATER_MINORS = $(if $(filter disaster capture,$(ARGS)),,1) $(if $(filter --include-ignored updates%,$(ARGS)),2)
LATER_VERSIONS = $(foreach later,$(LATER_MINORS),$(shell awk -F'[".]' '/^version = /{print $$2 "." $$3+$(later) ".0"}' Cargo.toml))

# With E2E_CLUSTER=kind the scenarios and the demo run on kind, and need none of the tools for our own nodes (docs/guides/kind.md).
ON_KIND = $(filter kind,$(E2E_CLUSTER))
SETUP_CLUSTER = $(if $(ON_KIND),setup-clients setup-images,setup-e2e)
AS_ROOT = $(if $(ON_KIND),tools/kind/as-root)

.PHONY: kind
kind: ## Three brokers on a kind cluster, for clients on this machine; needs only Docker, kind, kubectl and Helm (docs/guides/kind.md).
	@tools/kind/up

.PHONY: kind-down
kind-down: ## Removes the cluster of `make kind` with its records.
	@tools/kind/down

# Images with the programs of `make test`. This version is the last, so that its programs stay in the build folder.
.PHONY: e2e-images
e2e-images: setup-images
	$(if $(E2E_REGISTRY)$(findstring accounts,$(ARGS)),tools/setup/install registry)
	$(if $(filter --include-ignored --ignored,$(ARGS))$(findstring volume,$(ARGS))$(findstring grows,$(ARGS)),tools/setup/install monitoring)
	$(if $(E2E_CONNECT),tools/setup/install connect)
	$(if $(E2E_DISASTER),tools/setup/install streams)
	for version in $(LATER_VERSIONS); do \
		ODRADEK_VERSION=$$version tools/checks/test-programs; \
		ODRADEK_VERSION=$$version ODRADEK_BUILD_PROFILE=debug tools/release/images $(SERVER_IMAGES); \
	done
	tools/checks/test-programs
	ODRADEK_BUILD_PROFILE=debug tools/release/images $(E2E_IMAGES)

.PHONY: e2e
e2e: $(E2E_MINIO) setup-e2e e2e-images ## Scenarios on a real multi-node Kubernetes with real pods; ARGS=name, or --include-ignored for the long ones too.
	$(if $(filter-out -%,$(ARGS)),,$(BUILD) cargo_test --test e2e -- --ignored --test-threads=1 site:: teardown::)
	$(BUILD) use_programs debug && cargo_test --test outages --test scenarios -- $(ARGS)

.PHONY: e2e-kind
e2e-kind: setup-clients e2e-images ## The scenarios that kind can serve; lists the others with the reason. Linux only; ARGS as for e2e.
	tools/setup/tool pause-image >/dev/null
	$(BUILD) E2E_CLUSTER=kind E2E_KUBECONFIG= cargo_test --test scenarios \
		--config 'target."cfg(unix)".runner = ["$(CURDIR)/tools/kind/as-root"]' -- $(ARGS)

.PHONY: check-operator
check-operator: setup-test-all ## 200 random histories against the operator, and 200 with a hostile tenant; finds its planted bugs; stops it at each write of a rollout; 1,000 Users; SEEDS=3,20..30.
	tools/checks/run operator $(ARGS)

.PHONY: check-balancing
check-balancing: setup-test-all ## The long tests of balancing by load, with 100 seeds each; ODRADEK_BALANCE_SEEDS=3,20..30.
	tools/checks/run balancing

.PHONY: check-outages
check-outages: setup-test-all ## Brokers, API server and network fail in every way we know, while clients write; ARGS=name.
	$(DIST_BUILD)
	$(if $(ARGS),,$(BUILD) cargo_test --test e2e -- --ignored site::)
	$(BUILD) use_programs dist && ODRADEK_CHECK_GOALS=1 cargo_test --test outages -- $(or $(ARGS),--include-ignored)

.PHONY: demo
demo: $(SETUP_CLUSTER) ## Three brokers on a real Kubernetes are changed, killed and drained under load; KEEP=1 leaves it up; E2E_CLUSTER=kind.
	tools/checks/test-programs
	ODRADEK_BUILD_PROFILE=debug tools/release/images $(SERVER_IMAGES)
	tools/setup/tool pause-image >/dev/null
	$(AS_ROOT) $(CARGO_TARGET_DIR)/debug/odradek-demo

.PHONY: demo-down
demo-down: ## Removes what KEEP=1 make demo left up, also when that was killed.
	test -x $(CARGO_TARGET_DIR)/debug/odradek-demo || tools/checks/test-programs
	$(AS_ROOT) $(CARGO_TARGET_DIR)/debug/odradek-demo --down

##@ Checks with Kafka's clients and tools

.PHONY: check-clients
check-clients: setup-clients ## 10,000 records with Java's console tools, kcat and librdkafka, each codec; old clients and NestJS; franz-go and Sarama, if there is Go.
	@tools/setup/install older-clients
	tools/checks/run clients $(ARGS)

.PHONY: check-failover
check-failover: setup-clients ## Three brokers, 20 kills, librdkafka and Java's client: nothing acknowledged is lost.
	tools/checks/run failover $(ARGS)

.PHONY: check-hand-over
check-hand-over: setup-clients ## 100 planned changes of leader and a rolling restart, without idempotence: nothing is lost or repeated; checks the pause.
	tools/checks/run hand-over $(ARGS)

.PHONY: check-clients-failover
check-clients-failover: setup-clients ## Five clients with default settings, 20 kills: how long their partitions stand still; ARGS=--help for more.
	$(DIST_BUILD) odradek-failover
	$(BUILD) use_programs dist && \
	ODRADEK_FAILOVER_WRITERS="$$(tools/setup/failover-writers)" $(CARGO_TARGET_DIR)/dist/odradek-failover $(ARGS)

.PHONY: check-groups
check-groups: setup-frameworks setup-streams ## Consumer and streams groups: each client, migration, and twice ten minutes of faults (ODRADEK_CHECK_KILLS=30); ARGS=name.
	tools/checks/run groups $(ARGS)

.PHONY: check-queues
check-queues: setup-clients ## Share groups with Java, Python and franz-go: 200,000 jobs while workers and brokers are killed; slow and large jobs; back-off and delays; ARGS=name.
	tools/checks/run queues $(ARGS)

.PHONY: check-tools
check-tools: setup-streams ## Kafka's administration tools against three brokers and three of Kafka's, outputs compared.
	tools/checks/run tools $(ARGS)

.PHONY: check-kafka-suite
check-kafka-suite: setup-base ## Apache Kafka's own integration tests against `odradek dev`; an interrupted run continues; ARGS=class, --quick or --help.
	$(if $(ODRADEK_BIN)$(filter --help --kafka --list --report,$(ARGS)),,$(BUILD) build_programs odradek)
	$(BUILD) use_programs debug && tests/kafka-suite/run $(ARGS)

.PHONY: check-tiered
check-tiered: setup-test-all ## The short tests with real clients, on topics that are tiered and keep no uploaded record; ARGS=name. For Kafka's tests: check-kafka-suite ARGS=--tiered.
	tools/checks/run tiered $(ARGS)

.PHONY: check-registry
check-registry: setup-registry ## The schema registry: six clients, 20,000 pairs of schemas against Confluent's classes, killed instances; ARGS=name.
	tools/checks/run registry $(ARGS)

.PHONY: check-rest-proxy
check-rest-proxy: setup-rest-proxy ## The REST proxy: real clients, schemathesis, a flood, five minutes of kills behind HAProxy; ARGS=name.
	tools/checks/run rest-proxy $(ARGS)

.PHONY: check-platform
check-platform: setup-registry ## Ten minutes of records with schemas through clients, proxy, command line, console and capture, while brokers and the registry fail; ARGS=name.
	@tools/setup/install tables
	tools/checks/run platform $(ARGS)

.PHONY: check-tables
check-tables: setup-tables ## The capture with Spark, Iceberg's REST catalog, MinIO and Debezium; ten minutes of faults; its speed and memory; ARGS=name.
	tools/checks/run tables $(ARGS)

.PHONY: check-ecosystem
check-ecosystem: setup-ecosystem ## Kafka Connect between two databases, and MirrorMaker 2, while brokers are killed.
	tools/checks/run ecosystem $(ARGS)

.PHONY: check-migration
check-migration: setup-streams setup-frameworks ## Move users and running clients from Apache Kafka, with a mirror and with MirrorMaker 2, as the guides say.
	tools/checks/run migration $(ARGS)

.PHONY: check-mirror-figures
check-mirror-figures: setup-ecosystem ## Measure the latency and CPU of a mirror beside MirrorMaker 2, the time of its end, and its idle partitions.
	tools/checks/run mirror-figures $(ARGS)

.PHONY: check-exactly-once
check-exactly-once: setup-streams ## Transactions of Kafka Streams, Java's client, librdkafka and franz-go, while clients and brokers are killed.
	tools/checks/run exactly-once $(ARGS)

.PHONY: check-exactly-once-frameworks
check-exactly-once-frameworks: setup-frameworks ## Transactions of Apache Flink, Spring and Kafka Connect, whose processes fail.
	tools/checks/run exactly-once-frameworks $(ARGS)

.PHONY: check-upgrade
check-upgrade: setup-clients ## Upgrades three brokers of an earlier version under load, with transactions, groups, queues and a bucket; FROM=commit.
	tools/checks/upgrade $(FROM)

.PHONY: check-arm64
check-arm64: setup-clients setup-arm64 ## Brokers for arm64, under QEMU, and for amd64 form a cluster, with kills, each codec and TLS; then they exchange data directories.
	tools/checks/arm64

##@ Other checks, and benchmarks

.PHONY: check-volumes
check-volumes: setup-base ## Damages or restores each kind of file and tiered object of one broker and of three, and reads everything back; flips bits under load; ARGS=name.
	tools/checks/run volumes $(ARGS)

.PHONY: check-backups
check-backups: setup-base setup-minio ## Damages each region of each kind of object in a backup, then verifies and restores it; bad input, drills, deleted topics; ARGS=name.
	tools/checks/run backups $(ARGS)

.PHONY: check-stores
check-stores: setup-base ## The contract of object stores with MinIO, SeaweedFS and Azurite, and the use of a slow link; ARGS=name.
	@tools/setup/install stores
	$(BUILD) cargo_test --test stores -- --include-ignored $(ARGS)
	$(if $(ARGS),,$(BUILD) cargo_test --test assembly -- --ignored --nocapture a_link_of_10_megabits)

.PHONY: check-isolation
check-isolation: setup-base ## Attacks a broker with every request, with and without an account, while other clients are measured; ARGS=--help for more.
	$(BUILD) build_dist odradek-broker odradek-isolation $(if $(filter --dev,$(ARGS)),odradek)
	$(BUILD) use_programs dist && $(CARGO_TARGET_DIR)/dist/odradek-isolation $(ARGS)

# The scenarios on Kubernetes that call `goals::check`.
SCENARIOS_WITH_GOALS = default_clients_hardly_notice_killed_brokers a_repeatedly_killed_broker_returns_soon \
	the_status_says_what_is_lost failing_clusters_delay_no_other

.PHONY: check-speed
check-speed: setup-e2e images ## The goals for speed and memory that `make test-all` and `make e2e` do not enforce; needs an idle machine; ARGS=scenario.
	$(if $(ARGS),,$(BUILD) cargo_test_optimised --test assembly --test server -- --ignored --nocapture --test-threads=1)
	$(BUILD) use_programs dist && for scenario in $(or $(ARGS),$(SCENARIOS_WITH_GOALS)); do \
		ODRADEK_CHECK_GOALS=1 cargo_test --test scenarios -- $$scenario; \
	done
	$(if $(ARGS),,$(BUILD) cargo_test_planner -- --ignored --nocapture --test-threads=1 balancing_speed)

.PHONY: check-costs
check-costs: setup-valgrind ## Counts instructions, allocations, system calls and memory of the main paths, and fails if they have grown; ARGS=--update records them.
	$(BUILD) build_dist odradek-broker odradek-bench
	$(BUILD) use_programs dist && $(CARGO_TARGET_DIR)/dist/odradek-bench costs $(ARGS)

.PHONY: check-monitoring
check-monitoring: setup-test-all ## A real Prometheus scrapes brokers and operator: dashboards, alerts with real faults, the cost of a scrape; ARGS=name.
	tools/checks/run monitoring $(ARGS)

.PHONY: check-gitops
check-gitops: setup-test-all ## Argo CD's health script and Flux's kstatus judge the life cycles of resources; the samples, Kustomize, kubectl diff; ARGS=name.
	tools/checks/run gitops $(ARGS)

.PHONY: check-console
check-console: setup-console ## The console in Chromium: keyboard, hostile records, accounts, layout, failures, speed; ARGS=name, or --help.
	tools/checks/console $(ARGS)

.PHONY: check-keycloak
check-keycloak: setup-keycloak ## People log in at a real Keycloak; their teams' roles decide in the brokers, the console, the registry and the proxy.
	tools/checks/console keycloak

.PHONY: bench
bench: setup-bench ## Measures Odradek beside Apache Kafka and draws docs/performance.md; ARGS=--help for more.
	$(DIST_BUILD) odradek-bench odradek-backup-week odradek-broker-loss
	$(BUILD) use_programs dist && \
	ODRADEK_BACKUP_WEEK_BIN=$(CARGO_TARGET_DIR)/dist/odradek-backup-week \
	ODRADEK_BROKER_LOSS_BIN=$(or $(ODRADEK_BROKER_LOSS_BIN),$(CARGO_TARGET_DIR)/dist/odradek-broker-loss) \
	$(CARGO_TARGET_DIR)/dist/odradek-bench $(ARGS)
	$(if $(ARGS),,$(MAKE) bench-coordinator)

.PHONY: bench-cores
bench-cores: setup-base ## Measures what requests share, and calculates the throughput on many cores; needs root, perf and objdump.
	$(DIST_BUILD)
	$(BUILD) use_programs dist && python3 -B tests/bench/cores/main.py "$$ODRADEK_BROKER_BIN" $(ARGS)

.PHONY: bench-coordinator
bench-coordinator: setup-base ## The last part of `make bench`: a large assignment, and a new topic among many regexes, in one process.
	$(BUILD) cargo_test_optimised --test sim -- --ignored --nocapture --test-threads=1 group_speed::

##@ Images and releases

# "amd64 arm64" builds images and releases for both, with an index. The default is the architecture of this machine.
ARCHITECTURES ?=
SETUP_ARCHITECTURES = $(if $(filter arm64,$(ARCHITECTURES)),setup-arm64)
FOR_EACH_ARCHITECTURE = for architecture in $(or $(ARCHITECTURES),'')

.PHONY: image-programs
image-programs: setup-base $(SETUP_ARCHITECTURES)
	$(BUILD) . tools/setup/cache.sh && . tools/setup/architecture.sh && $(FOR_EACH_ARCHITECTURE); do \
		use_architecture "$$architecture"; build_dist $(sort $(IMAGES:-dev=)); \
	done

.PHONY: images
images: setup-images image-programs ## Builds the container images and prints their sizes; ARCHITECTURES="amd64 arm64".
	ODRADEK_ARCHITECTURES="$(ARCHITECTURES)" tools/release/images $(IMAGES)

.PHONY: dist
dist: image-programs ## Lays out the root folders that the images are copied from.
	$(FOR_EACH_ARCHITECTURE); do ODRADEK_ARCHITECTURE=$$architecture tools/release/dist $(IMAGES); done

# The folder of a release, and the registry with the path below which its images and charts will be published.
RELEASE ?= $(CARGO_TARGET_DIR)/release-files
REGISTRY ?= localhost

.PHONY: release
release: setup-release $(SETUP_ARCHITECTURES) ## Writes all files of a release to one folder, reproducibly; REGISTRY=host/path, RELEASE=folder, ARCHITECTURES="amd64 arm64" (docs/design/releasing.md).
	$(if $(PROGRAMS),,$(FOR_EACH_ARCHITECTURE); do ODRADEK_ARCHITECTURE=$$architecture tools/release/programs; done)
	ODRADEK_ARCHITECTURES="$(ARCHITECTURES)" tools/release/files "$(or $(PROGRAMS),$(CARGO_TARGET_DIR)/reproducible/dist)" "$(REGISTRY)" "$(RELEASE)"

.PHONY: check-release
check-release: setup-release ## Checks the folder of `make release`: paths, a bare Debian, a container, Kubernetes, a second build; ARGS=name, or --help.
	@tools/setup/install release-checks
	tools/release/check "$(RELEASE)" $(ARGS)

# The part `kubernetes` of `make check-release`.
.PHONY: check-release-on-kubernetes
check-release-on-kubernetes: setup-e2e
	$(BUILD) E2E_CLUSTER=own E2E_KUBECONFIG= ODRADEK_RELEASE="$(abspath $(RELEASE))" \
	cargo_test --test scenarios -- a_release_is_installed_from_a_registry

##@ Source tree

.PHONY: generate
generate: ## Generates the CRDs with their chart and reference, the dashboards, and the manifests for installation, monitoring and GitOps.
	$(BUILD) build_programs odradek-generate
	$(CARGO_TARGET_DIR)/debug/odradek-generate

.PHONY: docs
docs: ## Serves the documentation with search on http://localhost:3000; ARGS=build only writes the site.
	tools/docs/site $(or $(ARGS),serve)

.PHONY: screenshots
screenshots: setup-console ## Renews the pictures of the console in docs/images.
	tools/docs/screenshots

.PHONY: lint
lint: setup-lint ## Format, clippy with warnings denied, licences and sources of dependencies, spelling, TOML, shell scripts, workflows.
	cargo fmt --all --check
	tools/checks/cargo clippy --locked --workspace --features odradek/capture --lib --bins --tests --examples --test '*' -- -D warnings
	tools/checks/deny
	tools/checks/text
	tools/checks/shell
	"$$(tools/setup/tool actionlint)"

.PHONY: check-advisories
check-advisories: setup-lint ## Known vulnerabilities of dependencies; downloads their database.
	tools/checks/deny advisories

.PHONY: format
format: ## Formats the code.
	cargo fmt --all

.PHONY: help
help:
	@awk -f tools/docs/help.awk Makefile

.PHONY: help-all
help-all: ## Also lists the simulations, long checks, benchmarks, images and releases.
	@awk -v all=1 -f tools/docs/help.awk Makefile

.PHONY: setup-base setup-minio setup-test-all setup-clients setup-ecosystem setup-registry setup-rest-proxy setup-tables setup-streams setup-frameworks setup-console setup-keycloak setup-valgrind setup-bench setup-images setup-release setup-arm64 setup-e2e setup-lint
setup-base:
	@tools/setup/install base
setup-minio:
	@tools/setup/install minio
setup-test-all:
	@tools/setup/install base minio clients registry rest-proxy tables egress-proxy control-plane monitoring browser
setup-clients:
	@tools/setup/install base clients
setup-ecosystem:
	@tools/setup/install base clients databases
setup-registry:
	@tools/setup/install base clients registry registry-node
setup-rest-proxy:
	@tools/setup/install base clients registry registry-node rest-proxy browser
setup-tables:
	@tools/setup/install base minio clients databases tables table-programs
setup-streams:
	@tools/setup/install base clients streams
setup-frameworks:
	@tools/setup/install base clients frameworks
setup-console:
	@tools/setup/install base clients browser
setup-keycloak:
	@tools/setup/install base browser keycloak
setup-valgrind:
	@tools/setup/install base valgrind
setup-bench:
	@tools/setup/install base clients minio bench
setup-images:
	@tools/setup/install base images
setup-release:
	@tools/setup/install base release
setup-arm64:
	@tools/setup/install base arm64
setup-e2e:
	@tools/setup/install base clients images kubernetes
setup-lint:
	@tools/setup/install base lint
