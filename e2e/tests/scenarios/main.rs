// SPDX-License-Identifier: Apache-2.0
//! Scenarios on a real Kubernetes with three nodes, all on one cluster. An argument selects scenarios by a part of their
//! name; `--include-ignored` adds those that take long, and with `--test-threads=1` none overlap. After a failure the
//! state of the cluster is saved.

#![allow(clippy::print_stdout)]

mod balancing;
mod bucket;
mod capture;
mod connect_fixtures;
mod connect_mirror;
mod connect_mistakes;
mod connect_mysql;
mod console;
mod default_clients;
mod disaster;
mod first_start;
mod full_volume;
mod gateway;
mod growing_volume;
mod http_services;
mod interrupted_scale_in;
mod killed_broker;
mod listener_options;
mod lost_node;
mod many;
mod mirror;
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
mod rest_proxy;
mod scaling;
mod schema_registry;
mod secured;
mod service_accounts;
mod settings;
mod tenants;
mod three_brokers;
mod tutorial;
mod versions;

use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use libtest_mimic::{Completion, Trial};
use odradek_e2e::cluster::{Cluster, Need};
use odradek_e2e::runner::{ENVIRONMENT_TIMEOUT, Runner, SCENARIO_TIMEOUT};
use odradek_e2e::{diagnosis, product};

/// A scenario. Its objects are in its own namespace, so a failure does not affect other scenarios.
struct Scenario {
    name: &'static str,
    needs: Need,
    schedule: Schedule,
    run: for<'a> fn(&'a Cluster) -> LocalBoxFuture<'a, Result<()>>,
}

/// When a scenario runs.
#[derive(Clone, Copy, PartialEq)]
enum Schedule {
    /// Beside others, since it changes nothing outside of this namespace.
    Overlapping(&'static str),
    /// After the overlapping ones: it changes the operator or the nodes, or keeps the machine busy.
    Alone,
    /// Alone, and only if it is selected by its name or by `--include-ignored`.
    Long,
}

/// Scenarios mostly wait for pods and Leases, so two cores serve more than two.
const OVERLAPPING_SCENARIOS: usize = 3;
/// Timeout for importing images and installing charts, which takes seconds on an idle machine.
const INSTALL_TIMEOUT: Duration = Duration::from_mins(10);

macro_rules! scenarios {
    ($($needs:ident $schedule:ident $(($namespace:ident))? $module:ident::$name:ident,)*) => {
        &[$(Scenario {
            name: stringify!($name),
            needs: Need::$needs,
            schedule: Schedule::$schedule $(($module::$namespace))?,
            run: |cluster| $module::$name(cluster).boxed_local(),
        }),*]
    };
}

const SCENARIOS: &[Scenario] = scenarios![
    // The longest first, so that all threads end at about the same time.
    LocalNodes Overlapping(NAMESPACE) scaling::brokers_come_and_go_while_clients_work,
    LocalNodes Overlapping(NAMESPACE) secured::a_user_needs_only_its_secret,
    LocalNodes Overlapping(NAMESPACE) interrupted_scale_in::an_interrupted_scale_in_loses_nothing,
    HostAddress Overlapping(NAMESPACE) bucket::a_cluster_with_a_bucket_gets_a_broker_and_new_credentials,
    HostAddress Overlapping(NAMESPACE) capture::a_capture_writes_rows_to_a_bucket,
    LocalNodes Overlapping(NAMESPACE) tutorial::the_tutorial_for_kubernetes_runs,
    LocalNodes Overlapping(HELP_NAMESPACE) tutorial::the_help_examples_for_kubernetes_run,
    LocalNodes Overlapping(NAMESPACE) first_start::a_corrected_spec_reaches_brokers_that_never_started,
    LocalNodes Overlapping(NAMESPACE) records::records_outlive_the_cluster_resource,
    LocalNodes Overlapping(NAMESPACE) private_listener::only_a_known_key_has_the_rights_of_the_operator,
    LocalNodes Overlapping(NAMESPACE) killed_broker::no_acknowledged_record_is_lost,
    ApiServer Overlapping(NAME_TAKEN_NAMESPACE) ownership::an_object_of_another_owner_is_not_changed,
    LocalNodes Overlapping(NAMESPACE) placeholder::stateful_set_keeps_its_volume,
    LocalNodes Alone ownership::a_restart_of_the_operator_changes_nothing,
    SizedVolumes Alone full_volume::a_full_volume_is_enlarged,
    SizedVolumes Long growing_volume::a_volume_grows_up_to_its_maximum,
    SizedVolumes Long balancing::balancing_spreads_leaders_and_then_rests,
    SizedVolumes Long balancing::balancing_relieves_a_filling_broker,
    OwnComponents Long recovery::records_outlive_the_kubernetes_cluster,
    LocalNodes Long recovery::brokers_go_on_after_a_restore_without_owners,
    LocalNodes Alone three_brokers::clients_do_not_notice_changes_of_three_brokers,
    LocalNodes Long versions::updates_of_the_operator_restart_no_broker,
    LocalNodes Long default_clients::default_clients_hardly_notice_killed_brokers,
    LocalNodes Long killed_broker::a_repeatedly_killed_broker_returns_soon,
    LocalNodes Long new_authority::clients_survive_another_authority,
    LocalNodes Long new_authority::a_certificate_works_while_both_authorities_are_replaced,
    LocalNodes Long placement::brokers_run_where_and_how_the_spec_says,
    IgnoredPolicies Long listener_options::listeners_have_their_certificates_ports_and_peers,
    OwnComponents Long gateway::clients_reach_all_brokers_through_one_gateway,
    LocalNodes Long settings::settings_change_while_the_brokers_run,
    // These four need the image `odradek`, which `make e2e` builds for arguments with "tenants", "console", "registry" or "proxy".
    HostAddress Long tenants::the_guide_for_tenants_runs,
    LocalNodes Long console::a_console_comes_and_goes_with_its_field,
    LocalNodes Long schema_registry::clients_use_the_schema_registry_through_a_restart,
    LocalNodes Long rest_proxy::curl_uses_the_rest_proxy_through_a_restart,
    // For names with "connect", `make e2e` also assembles a stand-in for the image apache/kafka.
    OwnComponents Long connect_mysql::connectors_copy_a_table_through_faults,
    OwnComponents Long connect_mirror::mirror_connectors_move_a_consumer_and_back,
    OwnComponents Long connect_mistakes::mistakes_in_connect_manifests_can_be_corrected,
    // For names with "disaster", `make e2e` prepares the same as for "connect" and "registry", and MinIO and Kafka Streams.
    HostAddress Long disaster::a_wrong_retention_is_no_disaster,
    OwnComponents Long disaster::applications_continue_after_a_disaster,
    // For names with "accounts", `make e2e` installs a recent librdkafka.
    OwnComponents Long service_accounts::pods_log_in_as_their_service_accounts,
    ApiServer Long mistakes::every_mistake_can_be_corrected,
    LocalNodes Long outage_status::the_status_says_what_is_lost,
    LocalNodes Long many::failing_clusters_delay_no_other,
    // The last one, since a node is missing afterwards.
    LocalNodes Long lost_node::a_broker_returns_from_a_lost_node,
];

/// The scenario of `make check-release`. It needs a release and a cluster without Odradek, so it runs only if the
/// argument is its whole name.
const RELEASE: &[Scenario] = scenarios![OwnComponents Long release::a_release_is_installed_from_a_registry,];

/// Rights of the operator that these scenarios do not need.
const RIGHTS_WITHOUT_REQUESTS: &[&str] = &[
    // The API server may ask for them when an object is created that blocks the deletion of its owner.
    "update odradek.dev/clusters/finalizers",
    "update odradek.dev/topics/finalizers",
    "update odradek.dev/users/finalizers",
    // The API server may ask for them when an object gets another owner. The removal of an HTTP service needs some too.
    "delete coordination.k8s.io/leases",
    "delete /serviceaccounts",
    "delete rbac.authorization.k8s.io/roles",
    "delete rbac.authorization.k8s.io/rolebindings",
    "delete policy/poddisruptionbudgets",
    "delete networking.k8s.io/networkpolicies",
    // For `deletionPolicy: Delete`, which the operator's own tests cover.
    "patch odradek.dev/clusters",
    "patch odradek.dev/topics",
    "patch odradek.dev/groups",
    "delete /persistentvolumeclaims",
    // Needed only if another client creates the same object concurrently.
    "get apps/statefulsets",
    "get /configmaps",
    // For objects that change rarely, or get another owner after a restore, which long scenarios cover.
    "patch /serviceaccounts",
    "patch coordination.k8s.io/leases",
    "patch networking.k8s.io/networkpolicies",
    "patch rbac.authorization.k8s.io/rolebindings",
    // For console, schema registry and REST proxy, which long scenarios and the operator's own tests cover.
    "get apps/deployments",
    "create apps/deployments",
    "patch apps/deployments",
    "delete apps/deployments",
    "create odradek.dev/users",
    "patch odradek.dev/users",
    "delete odradek.dev/users",
    // For Teams, which the operator's own tests cover.
    "get odradek.dev/teams",
    "patch odradek.dev/teams/status",
    // For Kafka Connect, which long scenarios and the operator's own tests cover.
    "get odradek.dev/connects",
    "get odradek.dev/connectors",
    "patch odradek.dev/connects/status",
    "patch odradek.dev/connectors/status",
    // For listeners of the type tlsroute, which a long scenario and the operator's own tests cover.
    "get gateway.networking.k8s.io/tlsroutes",
    "list gateway.networking.k8s.io/tlsroutes",
    "create gateway.networking.k8s.io/tlsroutes",
    "patch gateway.networking.k8s.io/tlsroutes",
    "delete gateway.networking.k8s.io/tlsroutes",
    // For a User that changes to OAuth, and so has no Secret any more.
    "delete /secrets",
    // For a User whose Secret changes, which the operator's own tests cover.
    "patch /secrets",
    // For a restart while a quota is full.
    "list /resourcequotas",
    // For a broker from before `spec.rack`.
    "get /nodes",
    // The operator can give to brokers only what it has itself.
    "watch coordination.k8s.io/leases",
];

fn main() -> ExitCode {
    odradek_e2e::runner::exit_code(run_selected())
}

fn run_selected() -> Result<()> {
    let runner = Runner::start()?;
    let is_release = runner.arguments.filter.as_deref() == Some(RELEASE[0].name);
    let scenarios = if is_release { RELEASE } else { SCENARIOS };
    let will_run = |scenario: &Scenario| runner.will_run(scenario.name, scenario.is_long());
    if !scenarios.iter().any(will_run) {
        return run_all(&runner, None, scenarios);
    }
    let started = Instant::now();
    println!("starting the cluster");
    let cluster = Arc::new(runner.complete(ENVIRONMENT_TIMEOUT, Cluster::start()).context("starting the cluster")?);
    println!("cluster ready in {:.1} s", started.elapsed().as_secs_f64());

    let installed = if is_release { Ok(()) } else { install(&runner, &cluster) };
    let mut outcome = installed.and_then(|()| run_all(&runner, Some(&cluster), scenarios));
    if outcome.is_ok() && SCENARIOS.iter().all(|scenario| scenario.is_long() || will_run(scenario)) {
        outcome = runner.runtime.block_on(check_rights(&cluster));
    }
    for scenario in scenarios {
        if let Some(reason) = cluster.lacks(scenario.needs) {
            println!("not possible on this cluster: {}: {reason}", scenario.name);
        }
    }
    let cluster = Arc::into_inner(cluster).context("a scenario still uses the cluster")?;
    outcome.and(runner.runtime.block_on(cluster.remove()))
}

fn install(runner: &Runner, cluster: &Cluster) -> Result<()> {
    let started = Instant::now();
    if let Err(error) = runner.complete(INSTALL_TIMEOUT, product::install(cluster)) {
        runner.runtime.block_on(save(cluster, "install"));
        return Err(error.context("installing the operator"));
    }
    println!("operator installed in {:.1} s", started.elapsed().as_secs_f64());
    Ok(())
}

/// Runs the overlapping scenarios, then the others. There is no cluster if the scenarios are only listed or ignored.
fn run_all(runner: &Arc<Runner>, cluster: Option<&Arc<Cluster>>, scenarios: &'static [Scenario]) -> Result<()> {
    let (errors, failures) = mpsc::channel();
    let trial = |scenario: &'static Scenario| {
        if let Some(reason) = cluster.and_then(|cluster| cluster.lacks(scenario.needs)) {
            return Trial::ignorable_test(scenario.name, move || Ok(Completion::ignored_with(reason)));
        }
        let (cluster, errors) = (cluster.cloned(), errors.clone());
        runner.trial(scenario.name, scenario.is_long(), move |runner| {
            let outcome = scenario.run_on(runner, cluster.as_deref().context("no cluster runs")?);
            if let Err(error) = &outcome {
                errors.send(format!("\n{}: {error:#}", scenario.name))?;
            }
            outcome
        })
    };
    let (overlapping, others): (Vec<_>, Vec<_>) =
        scenarios.iter().partition(|scenario| matches!(scenario.schedule, Schedule::Overlapping(_)));
    let threads = runner.arguments.test_threads.unwrap_or(OVERLAPPING_SCENARIOS);
    let mut failed = runner.run(overlapping.into_iter().map(trial).collect(), threads);
    failed += runner.run(others.into_iter().map(trial).collect(), 1);
    // Repeated here, since often only the end of a long log is kept.
    ensure!(failed == 0, "{failed} scenarios failed{}", failures.try_iter().collect::<String>());
    runner.check_not_interrupted()
}

impl Scenario {
    fn is_long(&self) -> bool {
        self.schedule == Schedule::Long
    }

    fn run_on(&self, runner: &Runner, cluster: &Cluster) -> Result<()> {
        let outcome = runner.complete(SCENARIO_TIMEOUT, (self.run)(cluster));
        if outcome.is_err() {
            runner.runtime.block_on(save(cluster, self.name));
        }
        // Its brokers would slow down the next scenario.
        let selector = match self.schedule {
            Schedule::Overlapping(namespace) => format!("kubernetes.io/metadata.name={namespace}"),
            Schedule::Alone | Schedule::Long => product::scenario_namespaces(),
        };
        let delete = ["delete", "namespaces", "--selector", &selector, "--wait=false", "--ignore-not-found"];
        outcome.and(runner.runtime.block_on(cluster.kubectl(delete)).map(drop))
    }
}

/// Checks that the scenarios together need all rights of the operator.
async fn check_rights(cluster: &Cluster) -> Result<()> {
    let selector = "app.kubernetes.io/name=odradek-operator,app.kubernetes.io/component!=user-role";
    let roles = cluster.kubectl(["get", "clusterroles,roles", "-A", "-l", selector, "-o", "json"]).await?;
    let roles: serde_json::Value = serde_json::from_str(&roles)?;
    for role in roles["items"].as_array().context("a list")? {
        let account = format!("{}:odradek-operator", product::OPERATOR_NAMESPACE);
        product::check_rights(cluster, role, &account, RIGHTS_WITHOUT_REQUESTS)?;
    }
    Ok(())
}

async fn save(cluster: &Cluster, name: &str) {
    match diagnosis::save(cluster, name).await {
        Ok(folder) => println!("logs, events and resources: {}", folder.display()),
        Err(error) => println!("saving the state of the cluster failed: {error:#}"),
    }
}
