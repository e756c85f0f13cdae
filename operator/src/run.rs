// SPDX-License-Identifier: Apache-2.0
//! Runs the operator: HTTP port, leader election, controllers and shutdown.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use kube::{Client, Config};
use odradek_plan::cluster::omitted::OmittedKinds;
use odradek_plan::cluster::operator_settings::OperatorSettings;
use odradek_plan::kafka::wire::WireKafka;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use crate::api_client;
use crate::broker_access::BrokerAccess;
use crate::calls::{CallError, with_timeout};
use crate::context::Context;
use crate::controllers::{self, Scope};
use crate::election::{Election, RETRY_PERIOD};
use crate::http::{self, Health};
use crate::metrics::Metrics;
use crate::options::Options;
use crate::planted::Planted;

/// Runs until a signal arrives. `version` is that of this operator, and the newest one for brokers. Waits for an API server that is not available, also if the leadership is lost: after a
/// restart of the process, Kubernetes would wait up to 5 minutes before the next one.
///
/// # Errors
/// Fails if there is no kubeconfig, or if the port is in use.
pub async fn run(options: Options, version: &str) -> anyhow::Result<()> {
    if rustls::crypto::CryptoProvider::get_default().is_none() {
        // Fails only if another thread has installed the same provider.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    }
    let metrics = Metrics::default();
    let health = Health::default();
    let listener = http::bind(options.http).await?;
    tokio::spawn(http::serve(listener, health.clone(), metrics.clone()));

    let mut config =
        Config::infer().await.context("cannot find a Kubernetes cluster: no kubeconfig, and not running in a pod")?;
    config.connect_timeout = Some(Duration::from_secs(5));
    // The client would retry a refused eviction until the timeout of the call, long after the brokers agreed to it.
    // Here the next reconciliation retries, and asks them again.
    config.default_retry = false;
    let client = Client::try_from(config).context("cannot create a client for the API server")?;
    let client = api_client::guard(client, Planted::default());
    let mut terminate = signal(SignalKind::terminate()).context("cannot listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot listen for SIGINT")?;
    let mut stop = Box::pin(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    });
    info!(version, "starting operator");
    let assigns_users = tokio::select! {
        assigns_users = connect(&client) => assigns_users,
        () = &mut stop => return Ok(()),
    };
    let settings = OperatorSettings {
        version: version.to_owned(),
        repository: options.broker_image.clone(),
        console_repository: options.console_image.clone(),
        connect_repository: options.connect_image(),
        pull_policy: (!options.broker_image_pull_policy.is_empty()).then(|| options.broker_image_pull_policy.clone()),
        namespace: options.namespace.clone(),
        assigns_users,
        omitted: OmittedKinds {
            network_policies: !options.network_policies,
            disruption_budgets: !options.pod_disruption_budgets,
        },
    };
    health.set_ready(true);

    if options.no_leader_election {
        metrics.set_leader(true);
        tokio::select! {
            () = run_controllers(&options, &settings, &client, &metrics, &health) => {}
            () = &mut stop => {}
        }
        return Ok(());
    }
    let mut election = Election::new(client.clone(), &options.namespace, &options.lease, &options.identity);
    loop {
        tokio::select! {
            () = election.acquire() => {}
            () = &mut stop => return Ok(()),
        }
        metrics.set_leader(true);
        let lost = tokio::select! {
            () = run_controllers(&options, &settings, &client, &metrics, &health) => None,
            reason = election.renew_until_lost() => Some(reason),
            () = &mut stop => None,
        };
        metrics.set_leader(false);
        let Some(reason) = lost else { break };
        warn!(reason, "stopped all reconciliations");
    }
    info!("stopping operator");
    election.release().await;
    Ok(())
}

/// Waits until the API server responds. Returns whether it assigns the user ids of pods, as OpenShift does.
async fn connect(client: &Client) -> bool {
    loop {
        let answer = async {
            let version = with_timeout("read the version", client.apiserver_version()).await?;
            let groups = with_timeout("list the API groups", client.list_api_groups()).await?.groups;
            Ok::<_, CallError>((version, groups.iter().any(|group| group.name == "security.openshift.io")))
        };
        match answer.await {
            Ok((version, assigns_users)) => {
                info!(kubernetes = version.git_version, "connected to the API server");
                return assigns_users;
            }
            Err(error) => warn!(%error, "cannot reach the API server; retrying"),
        }
        tokio::time::sleep(RETRY_PERIOD).await;
    }
}

/// Runs the controllers with new caches and connections, since older ones may be outdated. Never returns.
async fn run_controllers(
    options: &Options,
    settings: &OperatorSettings,
    client: &Client,
    metrics: &Metrics,
    health: &Health,
) {
    let kafka = Arc::new(WireKafka::new(Box::new(BrokerAccess::new(client.clone()))));
    let mut context = Context::new(client.clone(), kafka, settings.clone(), metrics.clone(), options.identity.clone());
    context.health = health.clone();
    let context = Arc::new(context);
    context.report_resources();
    let scopes = match options.namespaces() {
        None => vec![Scope::All],
        Some(namespaces) => namespaces.into_iter().map(Scope::Namespace).collect(),
    };
    info!(?scopes, "watching resources");
    futures::future::join_all(scopes.into_iter().map(|scope| controllers::run(scope, Arc::clone(&context)))).await;
}
