// SPDX-License-Identifier: Apache-2.0
//! Finds connectors for which no Connector resource exists. It deletes the ones that the operator manages, and lists
//! the others for the status of their Connect.
//!
//! Because of this sweep, Connectors need no finalizer, and their deletion never waits for the workers.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ListParams, ObjectMeta};
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::connector::ConnectRef;
use odradek_crds::{Connect, Connector, Kind};
use odradek_plan::connector::owner;
use odradek_plan::connector::requests::Request;
use odradek_plan::connector::workers::Summary;
use odradek_plan::summary::DELETION_FAILED;
use serde::Deserialize;
use tokio::task::{AbortHandle, JoinSet};
use tracing::{info, warn};

use crate::calls::{CallError, with_timeout};
use crate::connect_workers::Poll;
use crate::context::Context;

/// Interval of the polls: the workers have no watch.
const POLL_INTERVAL_MS: u64 = 10_000;
/// Maximum number of deletions in a sweep: half of the changes that a Connect gets at a time.
const MAX_DELETIONS: usize = 32;
/// Page size for listing Connectors. A page of ordinary ones takes less than 2 MiB of the budget of their namespace.
const CONNECTORS_AT_ONCE: u32 = 50;

/// The names in a Connector. Even a resource that is too large keeps them, so it does not hold up the deletion of others.
#[derive(Clone, Deserialize)]
struct ConnectorNames {
    metadata: ObjectMeta,
    spec: SpecNames,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpecNames {
    connect_ref: ConnectRef,
    connector_name: Option<String>,
}

impl ConnectorNames {
    fn refers_to(&self, connect: &str, connector: &str) -> bool {
        let name = self.spec.connector_name.as_deref().or(self.metadata.name.as_deref());
        self.spec.connect_ref.name == connect && name == Some(connector)
    }
}

/// The time until the next regular poll. It ends at the same moment for all callers, so that they share the poll.
pub(super) fn until_next_poll() -> Duration {
    Duration::from_millis(POLL_INTERVAL_MS - Timestamp::now().as_millisecond().unsigned_abs() % POLL_INTERVAL_MS)
}

/// Sweeps each Connect of a namespace, or of all, in a task of its own. Never returns.
pub(crate) async fn run(namespace: Option<String>, context: Arc<Context>) {
    let (mut tasks, mut running) = (JoinSet::new(), HashMap::<_, AbortHandle>::new());
    loop {
        tokio::time::sleep(until_next_poll()).await;
        context.connectors.wait_until_ready().await;
        while tasks.try_join_next().is_some() {}
        running.retain(|_, task| !task.is_finished());
        let connects = context.connects.select(|_| true);
        context.connect_workers.retain(&connects);
        for connect in connects.into_iter().filter(|of| namespace.is_none() || of.metadata.namespace == namespace) {
            let (uid, context) = (connect.uid(), Arc::clone(&context));
            let task = async move {
                if let Err(error) = Box::pin(sweep(&connect, &context)).await {
                    let (name, namespace) = (connect.name_any(), connect.namespace());
                    warn!(connect = name, namespace, %error, "cannot look for connectors without a resource; retrying");
                }
            };
            running.entry(uid).or_insert_with(|| tasks.spawn(task));
        }
    }
}

async fn sweep(connect: &Connect, context: &Context) -> Result<(), CallError> {
    // The statuses say why the workers do not respond.
    let Ok(poll) = context.connect_workers.poll(connect, &context.client, context.planted).await? else {
        return Ok(());
    };
    let resources = context.connectors.select(|resource| owner::belongs_to(resource, connect));
    let named: BTreeSet<&str> = resources.iter().map(|resource| resource.connector_name()).collect();
    let unnamed = poll.connectors.keys().filter(|name| !named.contains(name.as_str())).cloned();
    let (mut orphans, unmanaged_connectors): (Vec<String>, _) =
        unnamed.partition(|name| owner::is_deletable(name, &poll.connectors[name], connect));
    if context.connect_workers.set_summary(connect, &Summary { plugins: poll.plugins.clone(), unmanaged_connectors }) {
        context.connects.trigger(|other| other.metadata.uid == connect.metadata.uid);
    }
    if orphans.is_empty() {
        return Ok(());
    }
    // The caches may lag. The list fails if the names in a resource cannot be read, since they might refer to any connector.
    let (name, namespace) = (connect.name_any(), connect.namespace().unwrap_or_default());
    let connects: Api<Connect> = Api::namespaced(context.client.clone(), &namespace);
    let live = with_timeout(format!("get Connect {name}"), connects.get_opt(&name)).await?;
    let Some(live) = live.filter(|live| live.uid() == connect.uid()) else { return Ok(()) };
    orphans.retain(|name| owner::is_deletable(name, &poll.connectors[name], &live));
    let mut params = ListParams::default().limit(CONNECTORS_AT_ONCE);
    loop {
        let reader = context.connect_workers.reader(connect, &context.client);
        let page = reader.list_as::<Connector, ConnectorNames>(&params).await?;
        orphans.retain(|connector| !page.iter().any(|resource| resource.refers_to(&name, connector)));
        let Some(token) = page.metadata.continue_.filter(|token| !token.is_empty()) else { break };
        params.continue_token = Some(token);
    }
    join_all(orphans.into_iter().take(MAX_DELETIONS).map(|name| delete(name, connect, &poll, context))).await;
    Ok(())
}

async fn delete(connector: String, connect: &Connect, poll: &Poll, context: &Context) {
    let (name, namespace) = (connect.name_any(), connect.namespace());
    let (type_, reason, note) = match poll.change(&connector, Request::Delete, connect).await {
        Ok(()) => {
            context.metrics.count_write(Kind::Connector.name());
            let (reason, note) = Request::Delete.event();
            (EventType::Normal, reason, note.to_owned())
        }
        Err(failure) => {
            (EventType::Warning, DELETION_FAILED, format!("cannot delete the connector; retrying: {}", failure.message))
        }
    };
    info!(connector, connect = name, namespace, "{note}");
    let (about, note) =
        (connect.object_ref(&()), format!("connector {connector} no longer has a Connector resource: {note}"));
    let related = ObjectReference { name: Some(connector), ..ObjectReference::default() };
    context.publish_event(&about, Some(related), type_, reason, "Delete", note).await;
}
