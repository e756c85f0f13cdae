# SPDX-License-Identifier: Apache-2.0
"""The list of all long checks, for `make check-due` and the nightly workflow (docs/design/long-checks.md).

A long target is split into parts of about 20 minutes at most. Where parts select tests by name, one part takes the rest, so
that a new test runs without a change here. Checks that have never run start in the order of this file.
"""
from check import Check, Seeds

# The targets that `make help-all` describes but that are not in the list below.
EXCEPTIONS = {
    "CI runs them for every change": "test test-all lint",
    "each pull request runs it, and it would reuse the user's own cluster": "kind",
    "it prints a calculation for a page of the documentation, and has no goal": "bench-cores",
    "the checks of speed and of releases run them as their build": "images dist release",
    "they check nothing": "run kind-down demo-down generate docs screenshots format help-all check-due",
}


def target(name, parts, **defaults):
    """The checks of a make target. `parts` maps the name of each part to the fields in which it differs from the others."""
    return [Check(f"{name}/{part}", **{**defaults, **fields}) for part, fields in parts.items()]


def part(command, minutes, **fields):
    return dict(command=command, minutes=minutes, **fields)


def skip(*filters):
    return " ".join(f"--skip {name}" for name in filters)


def debug_build(*programs):
    return "tools/checks/test-programs && cargo_test --no-run " + " ".join(f"--test {name}" for name in programs)


DIST_BUILD = "build_dist odradek odradek-broker odradek-operator"
# Without Go, tools/checks/run would leave out the clients for Go and still pass.
GO = ("go",)
# `make setup-test-all` downloads MinIO with micromamba.
ALL_TOOLS = dict(setup="make setup-test-all", needs=("go", "micromamba"))
CLIENTS = dict(setup="make setup-clients", build=debug_build("clients"))
# These tests take one seed for their schedule of faults. By default they take it from the clock.
SCHEDULE, SCHEDULE_SEED = "ODRADEK_CHECK_SEED={seed}", Seeds(1_000)


# Models, simulation and fuzzing

SIM = dict(setup="make setup-base", build="cargo_test_optimised --no-run --test sim")


def sim(selection):
    return f"cargo_test_optimised --test sim -- --nocapture {selection}"


def histories(variable, selection, minutes, seeds, **fields):
    return part(f"ODRADEK_{variable}={{seeds}} {sim(selection)}", minutes, seeds=seeds, **fields)


def searches(name, minutes):
    """The searches of the model whose names contain `name`. They keep all their states, since each must reach a commit."""
    return part(f"ODRADEK_SEARCH='{name}' {sim('--ignored model::each_large_search')}", minutes, evidence=name)


def fuzz(letters):
    return part(f'FUZZ_SECONDS=120 tools/checks/fuzz $(basename -s .rs tests/fuzz/fuzz_targets/[{letters}]*.rs)', 16)


# A fifth of the seeds of `make sim`. A simulation ends by requiring that its rare cases occurred, and that its exemptions stayed
# within their limits. Those of tiered storage and backups do so only from 1,000 seeds on. Those of clusters and queues do so
# from 150 and 70 seeds on, but that few fresh seeds could miss a rare case by chance. So do not make these slices smaller.
ONE_SLICE, TWO_SLICES, FOUR_SLICES = Seeds(10_000, 2_000), Seeds(10_000, 1_000, 2), Seeds(10_000, 500, 4)

# The ignored tests of the simulation of clusters that have a part of their own.
FLUSHES = "cluster::compaction_loses_no_key"
DELETIONS = "cluster::deleted_records_stay_deleted"
LATE_MESSAGES = "cluster::transactions_survive_many_refusals"
MOVES = "cluster::conditional_moves_and_changes"
LAST_COPIES = "cluster::a_damaged_replica_keeps"
TRANSACTION_BUGS = "cluster::every_planted_bug_about_transactions"
COMPONENT_BUGS = "cluster::every_planted_bug_of_"
OTHER_BUGS = "cluster:: " + skip(FLUSHES, DELETIONS, LATE_MESSAGES, MOVES, LAST_COPIES, TRANSACTION_BUGS, COMPONENT_BUGS)

SIMULATIONS = [
    *target("sim", {
        "cluster": histories("CLUSTER_SEEDS", "cluster::", 20, TWO_SLICES),
        "planned-changes": histories("PLANNED_SEEDS", "cluster::planned_changes", 3, Seeds(10_000, 500)),
        "queues": histories("QUEUE_SEEDS", "queues::", 20, FOUR_SLICES),
        "tiered": histories("TIERED_SEEDS", "tiered::", 20, TWO_SLICES),
        "backups": histories("BACKUP_SEEDS", "backups::", 20, TWO_SLICES),
        "mirrors": histories("MIRROR_SEEDS", "mirrors::", 20, FOUR_SLICES),
        "refills": histories("REFILL_SEEDS", "refills::", 2, Seeds(10_000, 1_000)),
        "adoption": histories("ADOPTION_SEEDS", "tiered::a_cluster_on_restored_volumes_has", 2, Seeds(10_000, 100)),
        "slow-consumers": histories("SLOW_CONSUMER_SEEDS", "tiered::a_consumer_with_long_pauses", 2, Seeds(10_000, 100)),
        "switches": histories("SWITCH_SEEDS", "tiered::replicas_that_begin_later", 2, Seeds(10_000, 200)),
        "switch-restores": histories("SWITCH_RESTORE_SEEDS", "tiered::a_volume_that_is_restored", 2, Seeds(10_000, 100)),
        "lasting-faults": histories("LASTING_FAULT_SEEDS", "tiered::a_lasting_partial_fault", 2, Seeds(10_000, 100)),
        "lost-objects": histories("LOST_OBJECT_SEEDS", "of_lost_objects", 5, Seeds(10_000, 100)),
        "merges": histories("MERGE_SEEDS", "histories_with_frequent_merges", 3, Seeds(10_000, 100)),
        "quorum": histories("SEEDS", "--include-ignored quorum::", 4, ONE_SLICE),
        "groups": histories("GROUP_SEEDS", "groups::", 3, ONE_SLICE),
        "registry": histories("REGISTRY_SEEDS", "registry::", 2, ONE_SLICE),
    }, **SIM, days=2),
    # The searches for planted bugs keep their seeds, so that they cannot fail by bad luck.
    *target("sim-mistakes", {
        "slow-flushes": histories("FLUSH_SEEDS", f"--ignored {FLUSHES}", 5, Seeds(10_000, 250, 2)),
        "deletions": histories("DELETION_SEEDS", f"--ignored {DELETIONS}", 2, Seeds(10_000, 100)),
        "late-messages": histories("LATE_SEEDS", f"--ignored {LATE_MESSAGES}", 2, Seeds(10_000, 150)),
        "moves": histories("COMMAND_SEEDS", f"--ignored {MOVES}", 2, Seeds(10_000, 100)),
        "last-copies": histories("LAST_COPY_SEEDS", f"--ignored {LAST_COPIES}", 2, Seeds(10_000, 200)),
        "components": part(sim(f"--ignored {COMPONENT_BUGS}"), 15),
        "transactions": part(sim(f"--ignored {TRANSACTION_BUGS}"), 10),
        "cluster": part(sim(f"--ignored {OTHER_BUGS}"), 10),
        "queues": part(sim("--ignored queues::"), 10),
        "tiered": part(sim("--ignored tiered::"), 5),
        "backups": part(sim("--ignored backups::"), 10),
        "mirrors": part(sim("--ignored mirrors::"), 5),
    }, **SIM),
    # From 500 seeds on, each kind of event must occur.
    Check("sim-capture", "make sim-capture SEEDS={seeds}", 10, seeds=ONE_SLICE, days=2,
          setup="make setup-base", build="cargo_test --no-run --test capture"),
    *target("log-model", {
        # From 500 seeds on, each kind of event must occur.
        "histories": part(
            "ODRADEK_LOG_SEEDS={seeds} cargo_test_optimised --test log -- --nocapture model::the_log_matches_the_model",
            5, seeds=Seeds(100_000, 5_000, 4), days=2),
        "planted-bugs-and-corruption": part("make log-model SEEDS=0..1000", 5),
    }, setup="make setup-base", build="cargo_test_optimised --no-run --test log"),
    *target("model", {
        "new-cluster": searches("new cluster", 3),
        "one-voter": searches("one voter", 5),
        "two-voters": searches("two voters", 10),
        "three-voters": searches("three voters", 10),
        "four-voters": searches("four voters", 8),
        "five-voters": searches("five voters", 15),
        "planted-bugs": part(sim("--ignored model:: " + skip("each_large_search")), 2),
        "partition": part(
            "ODRADEK_REPLICATION_LENGTH=6 cargo_test --lib -- --nocapture bounds::no_short_history",
            5, build="cargo_test --no-run --lib"),
    }, **SIM, days=30),
    # libFuzzer draws a fresh seed itself, and continues from the inputs of its earlier runs.
    *target("fuzz", {"a-to-q": fuzz("a-q"), "r-to-z": fuzz("!a-q")},
            setup="make setup-base", build="tools/checks/fuzz --build", evidence=r"^fuzz: \S+: no finding",
            failure=r"^fuzz: \S+: FINDING$"),
]


# Damaged volumes and buckets

def volume_sweep(brokers, bucket, minutes):
    variables = f"ODRADEK_VOLUMES_SEED={{seed}} ODRADEK_VOLUMES_BROKERS={brokers} ODRADEK_VOLUMES_BUCKET={bucket}"
    return part(f"{variables} make check-volumes ARGS=every_file_with_every_damage", minutes, seeds=Seeds(2))


STORAGE = [
    *target("check-volumes", {
        "one-broker": volume_sweep(1, "false", 5),
        "three-brokers": volume_sweep(3, "false", 18),
        "one-broker-with-bucket": volume_sweep(1, "true", 5),
        "three-brokers-with-bucket": volume_sweep(3, "true", 12),
        "running-brokers": part("ODRADEK_VOLUMES_SEED={seed} make check-volumes ARGS=running_brokers", 12, seeds=Seeds(2)),
        "others": part(
            f"make check-volumes ARGS='volumes:: {skip('::backups::', 'every_file_with_every_damage', 'running_brokers')}'", 3
        ),
    }, setup="make setup-base", build=debug_build("clients")),
    *target("check-backups", {
        "sweep": part("ODRADEK_VOLUMES_SEED={seed} make check-backups ARGS=every_region", 15, seeds=Seeds(2)),
        # One test mounts a small volume.
        "others": part(
            f"make check-backups ARGS='volumes::backups:: {skip('::upgrade::', 'every_region')}'", 8, needs=("root", "micromamba")),
    }, setup="make setup-base setup-minio", build=debug_build("clients"), needs=("micromamba",)),
    Check("check-stores", "make check-stores", 5, days=30,
          setup="tools/setup/install base stores", build="cargo_test --no-run --test stores --test assembly", needs=("micromamba",)),
    # `make check-upgrade` would compile the earlier version again.
    Check("check-upgrade", 'ODRADEK_EARLIER_BROKER_BIN="$CARGO_TARGET_DIR/earlier/debug/odradek-broker" tools/checks/run upgrade', 10,
          days=14, setup="make setup-clients", build=debug_build("clients") + " && tools/checks/upgrade --build"),
]


# Kafka's clients and tools

def kafka_suite(area, minutes, initials=""):
    """An area of Kafka's tests, or its classes with these initials. Without `--fresh`, stored results would count as a run."""
    classes = f" '[{initials}][^.]*'" if initials else ""
    return part(f"use_programs debug && tests/kafka-suite/run --fresh --area {area}{classes}", minutes)


WITH_CLIENTS = [
    Check("check-failover", f"{SCHEDULE} make check-failover", 8, seeds=SCHEDULE_SEED, **CLIENTS),
    Check("check-arm64", "make check-arm64", 3, days=14,
          setup="make setup-clients setup-arm64", build=debug_build("clients") + " && tools/checks/arm64 --build"),
    Check("check-exactly-once", f"{SCHEDULE} make check-exactly-once", 20, seeds=SCHEDULE_SEED,
          setup="make setup-streams", build=debug_build("clients"), needs=GO),
    Check("check-exactly-once-frameworks", "make check-exactly-once-frameworks", 10, days=14,
          setup="make setup-frameworks", build=debug_build("clients")),
    *target("check-groups", {
        # Half of the usual duration.
        "faults": part(
            f"{SCHEDULE} ODRADEK_CHECK_KILLS=15 make check-groups ARGS=consumer_groups::random_faults", 12, seeds=SCHEDULE_SEED),
        "consumers": part(f"make check-groups ARGS='consumer_groups:: {skip('consumer_groups::random_faults', 'upgrade')}'", 12),
        "streams": part(f"make check-groups ARGS='streams_groups:: {skip('upgrade')}'", 15),
    }, setup="make setup-frameworks setup-streams", build=debug_build("clients"), needs=GO),
    *target("check-queues", {
        "faults": part("make check-queues ARGS=queues::faults", 8),
        "locks": part("make check-queues ARGS=queues::locks", 12),
        "others": part(f"make check-queues ARGS='queues:: {skip('rest_proxy::', '::upgrade::', 'queues::faults', 'queues::locks')}'", 12),
    }, **CLIENTS, needs=GO),
    Check("check-clients", "make check-clients", 20, days=14,
          setup="tools/setup/install base clients older-clients", build=debug_build("clients"), needs=GO),
    Check("check-tools", "make check-tools", 20, days=14, setup="make setup-streams", build=debug_build("clients")),
    *target("check-registry", {
        "clients": part(
            f"{SCHEDULE} make check-registry ARGS='registry:: {skip('writes_stay_fast')}'", 20, seeds=SCHEDULE_SEED, needs=GO),
        "speed": part(
            "use_programs debug && cargo_test --test clients -- --ignored --nocapture registry::faults::writes_stay_fast",
            2, needs_idle_machine=True),
    }, setup="make setup-registry", build=debug_build("cli", "clients"), days=14),
    *target("check-rest-proxy", {
        "clients": part(
            f"{SCHEDULE} make check-rest-proxy ARGS='rest_proxy {skip('99th_percentile')}'",
            20, seeds=SCHEDULE_SEED, build=debug_build("cli", "clients"), needs=GO),
        "flood": part("make check-rest-proxy ARGS=flood", 3, build=f"{debug_build('clients')} && {DIST_BUILD}", needs_idle_machine=True),
    }, setup="make setup-rest-proxy", days=14),
    Check("check-platform", f"{SCHEDULE} make check-platform", 12, seeds=SCHEDULE_SEED,
          setup="make setup-registry && tools/setup/install tables", build=debug_build("clients")),
    *target("check-tables", {
        "faults": part(f"{SCHEDULE} make check-tables ARGS=tables::faults", 13, seeds=SCHEDULE_SEED, days=7),
        "figures": part(
            "make check-tables ARGS=tables::figures", 8, build=f"{debug_build('clients')} && {DIST_BUILD}", needs_idle_machine=True),
        "others": part(f"{SCHEDULE} make check-tables ARGS='tables:: {skip('tables::faults')}'", 12, seeds=SCHEDULE_SEED),
    }, setup="make setup-tables", build=debug_build("clients"), needs=("micromamba",), days=14),
    Check("check-ecosystem", f"make check-ecosystem ARGS='ecosystem:: {skip('ecosystem::migration')}'", 12, days=14,
          setup="make setup-ecosystem", build=debug_build("clients")),
    # A run in which no client has read from the bucket has checked nothing.
    Check("check-tiered", "make check-tiered", 20, days=14, **ALL_TOOLS, build=debug_build("clients"),
          evidence=r"the broker has cached [1-9][0-9]* bytes from the bucket"),
    Check("check-migration", "make check-migration", 20, days=14, setup="make setup-streams setup-frameworks",
          build=debug_build("clients"), needs=GO),
    Check("check-mirror-figures", "make check-mirror-figures", 12, days=14, setup="make setup-ecosystem",
          build=f"{debug_build('clients')} && {DIST_BUILD}", needs_idle_machine=True),
    *target("check-console", {
        "pages": part(
            "make check-console ARGS='first-day first-day-kafka shop hostile accounts accounts-kafka layout failures clients "
            "clusters tables forms'",
            20, build="build_programs odradek", needs=GO),
        "speed": part("make check-console ARGS='special-records speed'", 8, build="build_dist odradek", needs_idle_machine=True),
    }, setup="make setup-console", days=14, evidence=r"^check-console: passed", failure=r"^ *✖ |  MISSED$|^check-console: failed"),
    Check("check-keycloak", "make check-keycloak", 6, days=14, setup="make setup-keycloak", build="build_programs odradek",
          evidence=r"^check-console: passed", failure=r"^ *✖ |^check-console: failed"),
]

KAFKA_SUITE = target("check-kafka-suite", {
    "producers": kafka_suite("producers", 5),
    "consumers": kafka_suite("consumers", 15),
    "transactions": kafka_suite("transactions", 4),
    "share": kafka_suite("share", 10),
    "brokers": kafka_suite("brokers", 6),
    "admin": kafka_suite("admin", 6),
    "acls": kafka_suite("acls", 8),
    "security": kafka_suite("security", 10),
    "quotas": kafka_suite("quotas", 6),
    "tiers": kafka_suite("tiers", 10),
    "tools": kafka_suite("tools", 10),
    "connect": kafka_suite("connect", 20),
    "mirror": kafka_suite("mirror", 20),
    "streams-a-to-j": kafka_suite("streams", 15, "A-J"),
    "streams-k-to-q": kafka_suite("streams", 15, "K-Q"),
    "streams-r-to-z": kafka_suite("streams", 15, "R-Z"),
    # The areas that write and read records, with each topic tiered that can be.
    "tiered-producers": kafka_suite("producers --area transactions --area brokers --tiered", 15),
    "tiered-consumers": kafka_suite("consumers --tiered", 15),
    "tiered-share": kafka_suite("share --tiered", 10),
    "tiered-admin": kafka_suite("admin --area tools --tiered", 16),
    "tiered-connect": kafka_suite("connect --tiered", 20),
    "tiered-mirror": kafka_suite("mirror --tiered", 20),
    "tiered-streams-a-to-j": kafka_suite("streams --tiered", 15, "A-J"),
    "tiered-streams-k-to-q": kafka_suite("streams --tiered", 15, "K-Q"),
    "tiered-streams-r-to-z": kafka_suite("streams --tiered", 15, "R-Z"),
}, setup="tools/setup/install base kafka-suite", build="build_programs odradek", days=30,
    evidence=r"^\S+: [1-9][0-9]* passed", failure=r"^(new failure: |FAIL$)")


# The operator, and Kubernetes

def planner(selection):
    return f"cargo_test_planner -- --ignored --nocapture --test-threads=1 {selection}"


def operator(selection):
    return f"use_programs debug && cargo_test --test operator -- --ignored --nocapture --test-threads=1 {selection}"


PLANNER = dict(setup="make setup-base", build="cargo_test_planner --no-run", needs=())

# The long scenarios by parts of their names. Their program takes only one filter, so each filter starts a cluster.
SCENARIOS = {
    "faults": ("default_clients", "repeatedly_killed", "what_is_lost", "failing_clusters"),
    "balancing": ("balancing_", "volume_grows"),
    "changes": ("updates_of_the_operator", "settings_change", "brokers_run_where"),
    "certificates": ("authorit", "certificates_ports", "one_gateway"),
    "services": ("a_console", "through_a_restart", "for_tenants"),
    "connect": ("connect",),
    "disaster": ("disaster",),
    "accounts": ("service_accounts",),
}


def scenarios(*selections):
    return " && ".join(["use_programs debug", *(f"cargo_test --test scenarios -- {selection}" for selection in selections)])


def outages(selection, minutes, variables="", **fields):
    return part(f"{variables} make check-outages ARGS='{selection}'".strip(), minutes, **fields)


WITH_OPERATOR = [
    *target("check-operator", {
        "histories": part("make check-operator SEEDS={seeds} ARGS=histories::random", 16, seeds=Seeds(400, 40, 2)),
        "planted-bugs": part(f"make check-operator ARGS='histories:: {skip('histories::random', 'balancing_long')}'", 15),
        "rollouts-and-users": part("make check-operator ARGS='rollouts:: users::many_users'", 15),
    }, **ALL_TOOLS, build=debug_build("operator")),
    *target("check-balancing", {
        # 95 of the 100 seeds must meet the goals, and with some traffic only 96 do. Fresh seeds would often fail by chance.
        "goals": part(planner("balancing_long " + skip("balancing_long_faults", "balancing_long_volumes")), 15, **PLANNER),
        # The rare verdicts are required from 100 seeds on.
        "faults": part("ODRADEK_BALANCE_SEEDS={seeds} " + planner("balancing_long_faults"), 5, seeds=Seeds(100, 100), **PLANNER),
        "volumes": part("ODRADEK_BALANCE_SEEDS={seeds} " + planner("balancing_long_volumes"), 2, seeds=Seeds(100, 20), **PLANNER),
        "histories": part("export ODRADEK_BALANCE_SEEDS={seeds} && " + operator("balancing_long"), 6, seeds=Seeds(100, 20)),
        "brokers": part("use_programs debug && cargo_test --test cli -- --ignored --nocapture balancing_long", 6),
    }, **ALL_TOOLS, build=debug_build("cli", "operator"), days=14),
    Check("check-gitops", "make check-gitops", 12, days=14, **ALL_TOOLS, build=debug_build("operator")),
    *target("check-monitoring", {
        "alerts": part(f"make check-monitoring ARGS='{skip('scrapers::')}'", 20),
        "scrapes": part("make check-monitoring ARGS=scrapers::", 10, needs_idle_machine=True),
        "series": part(
            "cargo_test_optimised --lib a_hundred_thousand_partitions -- --include-ignored --nocapture",
            1, setup="make setup-base", build="cargo_test_optimised --no-run --lib", needs=(), needs_idle_machine=True),
    }, setup="make setup-test-all", build=f"cargo_test --no-run --test monitoring && {DIST_BUILD}",
        needs=("root", "go", "micromamba"), days=14),
    # CI runs the short scenarios, and `check-outages` has the long outages.
    *target("e2e", {
        **{name: part(scenarios(*filters), 15) for name, filters in SCENARIOS.items()},
        "others": part(scenarios("--ignored " + skip(*sum(SCENARIOS.values(), ()))), 15),
    }, setup="make setup-minio setup-e2e", needs=("root", "go", "micromamba"), days=14,
        build="make e2e-images ARGS=--include-ignored && cargo_test --no-run --test scenarios"),
    # After a failure, the demonstration saves the state of its cluster before it removes the cluster and ends.
    Check("demo", "make demo", 6, days=30, setup="make setup-e2e", build="tools/checks/test-programs", needs=("root", "go"), evidence="",
          failure=r"^(logs, events and resources|saving the state of the cluster failed|odradek-demo): "),
    Check("e2e-kind", "make e2e-kind", 20, days=30, setup="make setup-clients setup-images",
          build="make e2e-images && cargo_test --no-run --test scenarios", needs=("root", "docker", "kind", "kubectl", "helm")),
]


# Goals for speed

SPEED = [
    *target("check-outages", {
        "controller": outages("controller " + skip("api_server"), 10),
        "api-server": outages("api_server " + skip("ten_minutes"), 12),
        "ten-minutes": outages("ten_minutes", 12),
        "random-kills": outages("killed_at_random", 10, SCHEDULE, seeds=SCHEDULE_SEED),
        "others": outages("--include-ignored " + skip("controller", "api_server", "killed_at_random"), 20),
    }, setup="make setup-test-all", build=f"cargo_test --no-run --test outages && {DIST_BUILD}",
        needs=("root", "go", "micromamba"), needs_idle_machine=True, days=14),
    Check("check-clients-failover", "make check-clients-failover", 6, days=14, needs=GO, needs_idle_machine=True, evidence="",
          setup="make setup-clients && tools/setup/failover-writers", build=f"{DIST_BUILD} odradek-failover",
          failure=r"^odradek-failover: "),
    Check("check-hand-over", "make check-hand-over", 4, days=14, needs_idle_machine=True,
          setup="make setup-clients", build=f"cargo_test --no-run --test clients && {DIST_BUILD}"),
    Check("check-isolation", "make check-isolation", 25, days=14, needs_idle_machine=True, evidence="",
          setup="make setup-base", build="build_dist odradek-broker odradek-isolation",
          failure=r"^\d+/\d+ (?!.*: ok$)|^odradek-isolation: "),
    *target("check-speed", {
        "broker": part(
            "cargo_test_optimised --test assembly --test server -- --ignored --nocapture --test-threads=1",
            2, setup="make setup-base", build="cargo_test_optimised --no-run --test assembly --test server"),
        "planner": part(planner("balancing_speed"), 2, **PLANNER),
        "scenarios": part(
            "make check-speed ARGS='$(SCENARIOS_WITH_GOALS)'",
            20, setup="make setup-e2e", build="make images && cargo_test --no-run --test scenarios", needs=("root", "go")),
    }, needs_idle_machine=True, days=14),
    Check("check-costs", "make check-costs", 10, days=2, setup="make setup-valgrind", build="build_dist odradek-broker odradek-bench",
          evidence=r"^no cost has grown"),
    Check("bench-coordinator", "make bench-coordinator", 2, days=30, needs_idle_machine=True, **SIM),
    *target("bench", {
        # All parts of the benchmark take four hours. The quick form shows that the main parts still work, and compares no goal.
        "quick": part("make bench ARGS=--quick", 10),
        # With --alone, no row replaces its results in the documentation.
        "cuts": part("make bench ARGS='--rows cut --alone --check'", 4),
        "restores": part("make bench ARGS='--rows restore-untiered,restore-week --megabytes 1000 --runs 1 --alone --check'", 10),
    }, setup="make setup-bench", build=f"{DIST_BUILD} odradek-bench odradek-backup-week odradek-broker-loss",
        needs=("micromamba",), needs_idle_machine=True, evidence="", days=30),
]


# Dependencies and releases

RELEASES = [
    # cargo-deny downloads its database from this repository.
    Check("check-advisories", "make check-advisories", 1, days=2,
          setup="make setup-lint", needs=("https://github.com/RustSec/advisory-db",), evidence=r"advisories ok"),
    *target("check-release", {
        "files": part("make check-release ARGS='paths debian container dev-image kubernetes'", 10),
        # Its second build is the subject of the check, and cannot be split.
        "same-bytes": part("make check-release ARGS=same-bytes", 35),
    }, setup="make setup-release setup-e2e && tools/setup/install release-checks", needs=("root", "go"), days=30,
        build="make release && cargo_test --no-run --test scenarios", evidence=r"^check \S+ \.\.\. ok"),
]

CHECKS = SIMULATIONS + STORAGE + WITH_CLIENTS + WITH_OPERATOR + KAFKA_SUITE + SPEED + RELEASES
