// SPDX-License-Identifier: Apache-2.0
//! Scenarios on a real Kubernetes with three nodes. They run one after another on one cluster. Arguments that are not
//! options select scenarios by a part of their name; `--include-ignored` adds those that take long. After a failure the
//! state of the cluster is saved.

#![allow(clippy::print_stdout, clippy::print_stderr)]

mod console;
mod default_clients;
mod first_start;
mod full_volume;
mod interrupted_scale_in;
mod killed_broker;
mod listener_options;
mod lost_node;
mod many;
mod mistakes;
mod new_authority;
mod outage_status;
mod ownership;
mod placeholder;
mod placement;
mod private_listener;
mod records;
mod recovery;
mod release;
mod scaling;
mod secured;
mod settings;
mod three_brokers;
mod versions;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use futures::future::{FutureExt as _, LocalBoxFuture};
use odradek_e2e::cluster::{Cluster, Reach};
use odradek_e2e::interruption::Interruption;
use odradek_e2e::{diagnosis, product};

/// A scenario. Its objects are in its own namespace, so a failure does not affect other scenarios.
struct Scenario {
    name: &'static str,
    /// What this machine must be able to reach.
    needs: Reach,
    needs_operator: bool,
    /// Whether it runs only if it is selected by its name or by `--include-ignored`.
    is_long: bool,
    run: for<'a> fn(&'a Cluster) -> LocalBoxFuture<'a, Result<()>>,
}

/// Timeout of a scenario; the longest takes five minutes on an idle machine. Each wait in a scenario has a shorter
/// limit and a better error.
const SCENARIO_TIMEOUT: Duration = Duration::from_mins(20);
/// Timeout for importing images and installing charts, which takes seconds on an idle machine.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(10);

const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "stateful_set_keeps_its_volume",
        needs: Reach::Nodes,
        needs_operator: false,
        is_long: false,
        run: |cluster| placeholder::stateful_set_keeps_its_volume(cluster).boxed_local(),
    },
    Scenario {
        name: "records_outlive_the_cluster_resource",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: false,
        run: |cluster| records::records_outlive_the_cluster_resource(cluster).boxed_local(),
    },
    Scenario {
        name: "no_acknowledged_record_is_lost",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: false,
        run: |cluster| killed_broker::no_acknowledged_record_is_lost(cluster).boxed_local(),
    },
    Scenario {
        name: "an_object_of_another_owner_is_not_changed",
        needs: Reach::Api,
        needs_operator: true,
        is_long: false,
        run: |cluster| ownership::an_object_of_another_owner_is_not_changed(cluster).boxed_local(),
    },
    Scenario {
        name: "a_restart_of_the_operator_changes_nothing",
        needs: Reach::Api,
        needs_operator: true,
        is_long: false,
        run: |cluster| ownership::a_restart_of_the_operator_changes_nothing(cluster).boxed_local(),
    },
    Scenario {
        name: "a_corrected_spec_reaches_brokers_that_never_started",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: false,
        run: |cluster| first_start::a_corrected_spec_reaches_brokers_that_never_started(cluster).boxed_local(),
    },
    Scenario {
        name: "a_user_needs_only_its_secret",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: false,
        run: |cluster| secured::a_user_needs_only_its_secret(cluster).boxed_local(),
    },
    Scenario {
        name: "only_a_known_key_has_the_rights_of_the_operator",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: false,
        run: |cluster| private_listener::only_a_known_key_has_the_rights_of_the_operator(cluster).boxed_local(),
    },
    Scenario {
        name: "brokers_come_and_go_while_clients_work",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: false,
        run: |cluster| scaling::brokers_come_and_go_while_clients_work(cluster).boxed_local(),
    },
    Scenario {
        name: "a_full_volume_is_enlarged",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: false,
        run: |cluster| full_volume::a_full_volume_is_enlarged(cluster).boxed_local(),
    },
    Scenario {
        name: "an_interrupted_scale_in_loses_nothing",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: false,
        run: |cluster| interrupted_scale_in::an_interrupted_scale_in_loses_nothing(cluster).boxed_local(),
    },
    Scenario {
        name: "records_outlive_the_kubernetes_cluster",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: true,
        run: |cluster| recovery::records_outlive_the_kubernetes_cluster(cluster).boxed_local(),
    },
    Scenario {
        name: "brokers_go_on_after_a_restore_without_owners",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: true,
        run: |cluster| recovery::brokers_go_on_after_a_restore_without_owners(cluster).boxed_local(),
    },
    Scenario {
        name: "clients_do_not_notice_changes_of_three_brokers",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: false,
        run: |cluster| three_brokers::clients_do_not_notice_changes_of_three_brokers(cluster).boxed_local(),
    },
    Scenario {
        name: "updates_of_the_operator_restart_no_broker",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: true,
        run: |cluster| versions::updates_of_the_operator_restart_no_broker(cluster).boxed_local(),
    },
    Scenario {
        name: "default_clients_hardly_notice_killed_brokers",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: true,
        run: |cluster| default_clients::default_clients_hardly_notice_killed_brokers(cluster).boxed_local(),
    },
    Scenario {
        name: "a_repeatedly_killed_broker_returns_soon",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: true,
        run: |cluster| killed_broker::a_repeatedly_killed_broker_returns_soon(cluster).boxed_local(),
    },
    Scenario {
        name: "clients_survive_another_authority",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: true,
        run: |cluster| new_authority::clients_survive_another_authority(cluster).boxed_local(),
    },
    Scenario {
        name: "brokers_run_where_and_how_the_spec_says",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: true,
        run: |cluster| placement::brokers_run_where_and_how_the_spec_says(cluster).boxed_local(),
    },
    Scenario {
        name: "listeners_have_their_certificates_ports_and_peers",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: true,
        run: |cluster| listener_options::listeners_have_their_certificates_ports_and_peers(cluster).boxed_local(),
    },
    Scenario {
        name: "settings_change_while_the_brokers_run",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: true,
        run: |cluster| settings::settings_change_while_the_brokers_run(cluster).boxed_local(),
    },
    // Needs the image `odradek`, which `make e2e` builds if its arguments have the word "console".
    Scenario {
        name: "a_console_comes_and_goes_with_its_field",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: true,
        run: |cluster| console::a_console_comes_and_goes_with_its_field(cluster).boxed_local(),
    },
    Scenario {
        name: "every_mistake_can_be_corrected",
        needs: Reach::Api,
        needs_operator: true,
        is_long: true,
        run: |cluster| mistakes::every_mistake_can_be_corrected(cluster).boxed_local(),
    },
    Scenario {
        name: "the_status_says_what_is_lost",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: true,
        run: |cluster| outage_status::the_status_says_what_is_lost(cluster).boxed_local(),
    },
    Scenario {
        name: "failing_clusters_delay_no_other",
        needs: Reach::Pods,
        needs_operator: true,
        is_long: true,
        run: |cluster| many::failing_clusters_delay_no_other(cluster).boxed_local(),
    },
    // The last one, since a node is missing afterwards.
    Scenario {
        name: "a_broker_returns_from_a_lost_node",
        needs: Reach::Nodes,
        needs_operator: true,
        is_long: true,
        run: |cluster| lost_node::a_broker_returns_from_a_lost_node(cluster).boxed_local(),
    },
];

/// The scenario of `make check-release`. It needs a release and a cluster without Odradek, so it runs only if its whole
/// name is the only argument.
const RELEASE_SCENARIO: &Scenario = &Scenario {
    name: "a_release_is_installed_from_a_registry",
    needs: Reach::Nodes,
    needs_operator: false,
    is_long: true,
    run: |cluster| release::a_release_is_installed_from_a_registry(cluster).boxed_local(),
};

/// Rights of the operator that these scenarios do not need.
const RIGHTS_WITHOUT_REQUESTS: &[&str] = &[
    // The API server may ask for them when an object is created that blocks the deletion of its owner.
    "update odradek.dev/clusters/finalizers",
    "update odradek.dev/topics/finalizers",
    "update odradek.dev/users/finalizers",
    // The API server may ask for them when an object gets another owner. The removal of a console needs some too.
    "delete coordination.k8s.io/leases",
    "delete /serviceaccounts",
    "delete rbac.authorization.k8s.io/roles",
    "delete rbac.authorization.k8s.io/rolebindings",
    "delete policy/poddisruptionbudgets",
    "delete networking.k8s.io/networkpolicies",
    // For `deletionPolicy: Delete`, which the operator's own tests cover.
    "patch odradek.dev/clusters",
    "patch odradek.dev/topics",
    "delete /persistentvolumeclaims",
    // Needed only if another client creates the same object concurrently.
    "get apps/statefulsets",
    "get /configmaps",
    // For the pod that reads the cluster id of old volumes, which a long scenario covers.
    "create /pods",
    // For `spec.console`, which a long scenario and the operator's own tests cover.
    "get apps/deployments",
    "create apps/deployments",
    "patch apps/deployments",
    "delete apps/deployments",
    "create odradek.dev/users",
    "patch odradek.dev/users",
    "delete odradek.dev/users",
    // For a User that changes to OAuth, and so has no Secret any more.
    "delete /secrets",
    // For a broker from before `spec.rack`.
    "get /nodes",
    // The operator can give to brokers only what it has itself.
    "watch coordination.k8s.io/leases",
];

fn main() -> ExitCode {
    let filters: Vec<String> = std::env::args().skip(1).filter(|argument| !argument.starts_with('-')).collect();
    if std::env::args().any(|argument| argument == "--list") {
        for scenario in SCENARIOS {
            println!("{}: test", scenario.name);
        }
        return ExitCode::SUCCESS;
    }
    let include_long = std::env::args().any(|argument| argument == "--include-ignored");
    odradek_e2e::logging::start();
    let selected: Vec<&Scenario> = SCENARIOS
        .iter()
        .filter(|scenario| match filters.as_slice() {
            [] => include_long || !scenario.is_long,
            filters => filters.iter().any(|filter| scenario.name.contains(filter.as_str())),
        })
        .chain((filters == [RELEASE_SCENARIO.name]).then_some(RELEASE_SCENARIO))
        .collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime starts");
    let is_complete = filters.is_empty();
    match runtime.block_on(run(&selected, is_complete)) {
        Ok(summary) => {
            // Repeated here, since often only the end of a long log is kept.
            for (name, error) in &summary.failures {
                println!("FAILED {name}: {error:#}");
            }
            println!("{} passed, {} failed, {} skipped", summary.passed, summary.failures.len(), summary.skipped);
            if summary.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("the run was aborted: {error:#}");
            ExitCode::FAILURE
        }
    }
}

#[derive(Default)]
struct Summary {
    passed: usize,
    failures: Vec<(&'static str, anyhow::Error)>,
    skipped: usize,
}

async fn run(scenarios: &[&Scenario], is_complete: bool) -> Result<Summary> {
    if scenarios.is_empty() {
        return Ok(Summary::default());
    }
    let mut interruption = Interruption::listen()?;
    let started = Instant::now();
    // The limit includes the builds of missing tools.
    let cluster =
        interruption.run(Duration::from_mins(45), Cluster::start()).await.0.context("starting the cluster")?;
    println!("cluster ready in {:.1} s", started.elapsed().as_secs_f64());
    let mut outcome = run_on(&cluster, scenarios, &mut interruption).await;
    if is_complete && matches!(&outcome, Ok(summary) if summary.failures.is_empty() && summary.skipped == 0) {
        outcome = match check_rights(&cluster).await {
            Ok(()) => outcome,
            Err(error) => Err(error),
        };
    }
    let started = Instant::now();
    let removed = cluster.remove().await;
    println!("cluster removed in {:.1} s", started.elapsed().as_secs_f64());
    let summary = outcome?;
    removed?;
    Ok(summary)
}

/// Checks that the scenarios together need all rights of the operator.
async fn check_rights(cluster: &Cluster) -> Result<()> {
    let selector = "app.kubernetes.io/name=odradek-operator";
    let roles = cluster.kubectl(["get", "clusterroles,roles", "-A", "-l", selector, "-o", "json"]).await?;
    let roles: serde_json::Value = serde_json::from_str(&roles)?;
    for role in roles["items"].as_array().context("a list")? {
        let account = format!("{}:odradek-operator", product::OPERATOR_NAMESPACE);
        product::check_rights(cluster, role, &account, RIGHTS_WITHOUT_REQUESTS)?;
    }
    Ok(())
}

async fn run_on(cluster: &Cluster, scenarios: &[&Scenario], interruption: &mut Interruption) -> Result<Summary> {
    let mut summary = Summary::default();
    let (reachable, others): (Vec<&Scenario>, Vec<&Scenario>) =
        scenarios.iter().partition(|scenario| scenario.needs <= cluster.reach());
    for scenario in others {
        println!(
            "scenario {} ... skipped: this machine cannot reach the cluster's {:?}",
            scenario.name, scenario.needs
        );
        summary.skipped += 1;
    }
    if reachable.iter().any(|scenario| scenario.needs_operator) {
        let started = Instant::now();
        if let (Err(error), _) = interruption.run(INSTALL_TIMEOUT, product::install(cluster)).await {
            save(cluster, "install").await;
            return Err(error.context("installing the operator"));
        }
        println!("operator installed in {:.1} s", started.elapsed().as_secs_f64());
    }
    for scenario in reachable {
        let name = scenario.name;
        let started = Instant::now();
        let guarded = std::panic::AssertUnwindSafe((scenario.run)(cluster)).catch_unwind();
        let guarded = guarded.map(|outcome| outcome.unwrap_or_else(|_| Err(anyhow!("the scenario panicked"))));
        let (outcome, is_interrupted) = interruption.run(SCENARIO_TIMEOUT, guarded).await;
        let seconds = started.elapsed().as_secs_f64();
        match outcome {
            Ok(()) => {
                summary.passed += 1;
                println!("scenario {name} ... ok ({seconds:.1} s)");
            }
            Err(error) => {
                println!("scenario {name} ... FAILED ({seconds:.1} s)\n{error:#}");
                save(cluster, name).await;
                if is_interrupted {
                    return Err(error.context(format!("in scenario {name}")));
                }
                summary.failures.push((name, error));
            }
        }
        // Its brokers would slow down the next scenario.
        let selector = product::scenario_namespaces();
        cluster.kubectl(["delete", "namespaces", "--selector", &selector, "--wait=false"]).await?;
    }
    Ok(summary)
}

async fn save(cluster: &Cluster, name: &str) {
    match diagnosis::save(cluster, name).await {
        Ok(folder) => println!("logs, events and resources: {}", folder.display()),
        Err(error) => println!("saving the state of the cluster failed: {error:#}"),
    }
}
