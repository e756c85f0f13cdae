// SPDX-License-Identifier: Apache-2.0
//! Connects the operator to the workers of each Connect.
//!
//! All Connectors of a Connect share the result of each poll. No request to a worker waits for a request of another
//! Connect, so an unresponsive Connect does not delay the others.

mod budget;
mod reader;
mod rest;
mod slow_reads;

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::select_ok;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::ListParams;
use kube::{Client, ResourceExt};
use odradek_crds::connect::PluginStatus;
use odradek_crds::{Connect, names};
use odradek_plan::cluster::pod;
use odradek_plan::connect::build::own_secrets;
use odradek_plan::connect::certificates::{CA, OPERATOR_CERTIFICATE, OPERATOR_KEY};
use odradek_plan::connect::revision::{given_secrets, has_secrets, secrets_hash};
use odradek_plan::connector::redaction::Redactor;
use odradek_plan::connector::requests::Request;
use odradek_plan::connector::workers::{ObservedConnector, Summary};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::wire::{TlsClient, TlsFiles};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep};

use self::budget::{Budget, Charge};
pub(crate) use self::reader::{Reader, explain_budget};
use self::rest::{Connection, RestError, WORKERS_UNAVAILABLE, Worker};
use self::slow_reads::SlowReads;
use crate::calls::CallError;
use crate::planted::Planted;

/// A poll waits this long for more reconciliations that need one. So a Connect gets at most four in a second.
const POLL_DELAY: Duration = Duration::from_millis(250);
/// Time after which the next worker is asked as well.
const NEXT_WORKER_DELAY: Duration = Duration::from_millis(500);
/// Maximum number of workers that a poll asks. One that hangs soon fails its readiness probe, and makes room for another.
const MAX_ASKED_WORKERS: u32 = 8;
/// Maximum number of concurrent changes in a Connect: a third of the 200 threads of a worker's HTTP server.
const MAX_CHANGES: usize = 64;
/// How many of these changes are reserved for requests without settings. Only a validation of settings waits for a plugin, so
/// connectors whose validations hang cannot prevent a stop, a restart or a deletion.
const RESERVED_CHANGES: usize = MAX_CHANGES / 4;
/// Time after a response in which failed polls are not reported. It covers two regular polls with their timeouts.
const SILENCE_TOLERANCE: Duration = Duration::from_secs(30);
/// Memory for the responses of all workers: three eighths of the chart's limit. Half of it is enough for 1,000 connectors with
/// 50 settings each.
const MAX_RESPONSES_BYTES: usize = 48 << 20;
/// Memory for the Kubernetes objects of all Connects. Half of it is enough to read about 200 pods at the same moment.
const MAX_OBJECTS_BYTES: usize = 24 << 20;

/// The workers of all Connects.
pub struct ConnectWorkers {
    /// By the uid of the Connect, until [`Self::retain`].
    groups: Mutex<HashMap<Option<String>, Arc<WorkerGroup>>>,
    responses: Budget,
    /// Separate from `responses`, so that a Connect whose workers respond with too much can still be corrected.
    objects: Budget,
}

impl Default for ConnectWorkers {
    fn default() -> Self {
        Self {
            groups: Mutex::default(),
            responses: Budget::new(MAX_RESPONSES_BYTES),
            objects: Budget::new(MAX_OBJECTS_BYTES),
        }
    }
}

type Polled = Result<Arc<Poll>, PhaseFailure>;

/// The workers of one Connect.
struct WorkerGroup {
    /// Locked during a poll.
    polls: tokio::sync::Mutex<Polls>,
    changes: Arc<Semaphore>,
    summary: Mutex<Option<(Summary, Charge)>>,
    last_response: Mutex<Option<Instant>>,
}

/// What a poll leaves for the next one.
#[derive(Default)]
struct Polls {
    /// The last poll and its start.
    last: Option<(Instant, Polled)>,
    slow: SlowReads,
}

/// What a worker has reported.
pub(crate) struct Poll {
    pub(crate) connectors: BTreeMap<String, ObservedConnector>,
    pub(crate) plugins: Vec<PluginStatus>,
    /// The memory of `connectors` and `plugins`.
    charge: Charge,
    worker: Worker,
    /// Covers the certificates of `worker`.
    reader: Reader,
    secrets_hash: Option<u64>,
    changes: Arc<Semaphore>,
    secrets: OnceCell<Result<MountedSecrets, PhaseFailure>>,
}

/// The existing Secrets that the workers mount.
pub(crate) struct MountedSecrets {
    pub(crate) secrets: Vec<Secret>,
    pub(crate) redactor: Redactor,
    /// Covers the other fields.
    _reader: Reader,
}

/// What a poll keeps of the pods and of the Secret of their REST API.
struct ReadyWorkers {
    workers: Vec<Worker>,
    secrets_hash: Option<u64>,
    reader: Reader,
}

impl ConnectWorkers {
    /// A reader for the objects in the namespace of a Connect or a Capture.
    pub(crate) fn reader(&self, resource: &impl ResourceExt, client: &Client) -> Reader {
        Reader::new(client.clone(), resource.namespace().unwrap_or_default(), self.objects.clone())
    }

    /// What the workers have reported last; `None` if this process has not reached them yet.
    pub fn summary(&self, connect: &Connect) -> Option<Summary> {
        self.groups.lock().get(&connect.metadata.uid)?.summary.lock().as_ref().map(|(summary, _)| summary.clone())
    }

    /// Stores the summary, unless it exceeds the budget; true if it has changed.
    pub(crate) fn set_summary(&self, connect: &Connect, summary: &Summary) -> bool {
        let (group, mut charge) = (self.group(connect), self.responses.charge(connect.namespace().unwrap_or_default()));
        let mut stored = group.summary.lock();
        if stored.as_ref().is_some_and(|(known, _)| known == summary) || !charge.try_grow(summary.size()) {
            return false;
        }
        *stored = Some((summary.clone(), charge));
        true
    }

    /// Whether a failed poll may be only a pause of the workers, as for a garbage collection.
    pub(crate) fn tolerates_silence(&self, connect: &Connect) -> bool {
        connect.status.as_ref().is_some_and(|status| !status.ready_pods.is_empty())
            && self.group(connect).last_response.lock().is_some_and(|time| time.elapsed() < SILENCE_TOLERANCE)
    }

    /// Forgets all other Connects.
    pub(crate) fn retain(&self, existing: &[Arc<Connect>]) {
        self.groups.lock().retain(|uid, _| existing.iter().any(|connect| connect.metadata.uid == *uid));
    }

    /// Returns a poll that began after this call. Waits for at most two polls, since the lock is fair.
    pub(crate) async fn poll(&self, connect: &Connect, client: &Client, planted: Planted) -> Result<Polled, CallError> {
        let (asked, group) = (Instant::now(), self.group(connect));
        let mut polls = group.polls.lock().await;
        let Polls { last, slow } = &mut *polls;
        if let Some((_, polled)) = last.as_ref().filter(|(begun, _)| *begun >= asked) {
            return Ok(polled.clone());
        }
        // Frees the memory of the former poll for this one.
        *last = None;
        sleep(POLL_DELAY).await;
        let begun = Instant::now();
        let polled = match Box::pin(find_workers(connect, self.reader(connect, client))).await {
            Ok(ready) => {
                Box::pin(ask_workers(connect, ready, Arc::clone(&group.changes), &self.responses, slow, planted)).await
            }
            Err(error) => Err(explain_budget(error)?),
        };
        if polled.is_ok() {
            *group.last_response.lock() = Some(Instant::now());
        }
        *last = Some((begun, polled.clone()));
        Ok(polled)
    }

    fn group(&self, connect: &Connect) -> Arc<WorkerGroup> {
        let new = || WorkerGroup {
            polls: tokio::sync::Mutex::default(),
            changes: Arc::new(Semaphore::new(MAX_CHANGES)),
            summary: Mutex::default(),
            last_response: Mutex::default(),
        };
        Arc::clone(self.groups.lock().entry(connect.uid()).or_insert_with(|| Arc::new(new())))
    }
}

/// Uses the addresses of pods, since their names in DNS lag behind a restart, and a Service could point anywhere.
async fn find_workers(connect: &Connect, reader: Reader) -> Result<ReadyWorkers, CallError> {
    let (name, of_pods) = (connect.name_any(), reader.sibling());
    let secret = reader.get::<Secret>(&names::connect_rest_secret(&name)).await?;
    let labelled = ListParams::default().labels(&format!("{}={name}", names::CONNECT_LABEL)).match_any();
    let pods = of_pods.list::<Pod>(&labelled).await?.items;
    let tls = secret.as_ref().and_then(tls);
    let port = u16::try_from(names::CONNECT_PORT).unwrap_or_default();
    let worker = |pod: &Pod| {
        let address = SocketAddr::new(pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()?, port);
        let host = names::connect_worker_host(&name, &connect.namespace()?, &pod.name_any());
        Some(Worker { pod: pod.name_any(), address, host, tls: tls.clone()? })
    };
    let ready = pods.iter().filter(|pod| pod::is_ready(pod)).filter_map(worker);
    let workers = ready.take(MAX_ASKED_WORKERS as usize).collect();
    Ok(ReadyWorkers { workers, secrets_hash: secrets_hash(&pods), reader })
}

async fn ask_workers(
    connect: &Connect,
    ready: ReadyWorkers,
    changes: Arc<Semaphore>,
    budget: &Budget,
    slow: &mut SlowReads,
    planted: Planted,
) -> Polled {
    let ReadyWorkers { workers, secrets_hash, reader } = ready;
    if workers.is_empty() {
        let message = format!("no worker of Connect {} is ready; see its conditions", connect.name_any());
        return Err(PhaseFailure { reason: WORKERS_UNAVAILABLE, message, stalled: false });
    }
    let attempts = (0..MAX_ASKED_WORKERS).zip(workers).map(|(position, worker)| {
        let mut connection = Connection::new(worker, budget.charge(connect.namespace().unwrap_or_default()));
        let attempt = async move {
            sleep(NEXT_WORKER_DELAY * position).await;
            Ok::<_, RestError>((connection.names().await?, connection.plugins().await?, connection))
        };
        attempt.boxed()
    });
    let first = select_ok(attempts).await.map(|(first, _)| first);
    let explain = |error: RestError| error.explain(false, &Redactor::default());
    let (listed, plugins, mut connection) = first.map_err(explain)?;
    // Only the first worker that has responded is asked for the large lists.
    let connectors = connection.connectors(listed, slow, planted).await.map_err(explain)?;
    let Connection { worker, charge, .. } = connection;
    Ok(Arc::new(Poll { connectors, plugins, charge, worker, reader, secrets_hash, changes, secrets: OnceCell::new() }))
}

/// Names do not matter: the CA signs only for the workers of this Connect, and for the operator as their client.
fn tls(secret: &Secret) -> Option<Arc<TlsClient>> {
    let file = |name: &str| Some(secret.data.as_ref()?.get(name)?.0.clone());
    let files = TlsFiles { certificate: file(OPERATOR_CERTIFICATE)?, key: file(OPERATOR_KEY)?, client_ca: file(CA) };
    TlsClient::new(&files, false).ok().map(Arc::new)
}

/// A permit for one of the [`MAX_CHANGES`]; `None` if the request has to be retried later.
fn admit<'a>(changes: &'a Semaphore, request: Request<'_>) -> Option<SemaphorePermit<'a>> {
    let permit = changes.try_acquire().ok()?;
    (!request.has_settings() || changes.available_permits() >= RESERVED_CHANGES).then_some(permit)
}

impl Poll {
    /// Sends a request to the worker that has responded. The failure has no value of a Secret.
    pub(crate) async fn change(
        &self,
        connector: &str,
        request: Request<'_>,
        connect: &Connect,
    ) -> Result<(), PhaseFailure> {
        let Some(_permit) = admit(&self.changes, request) else {
            let message = "the workers are busy applying changes to many other connectors".to_owned();
            return Err(PhaseFailure { reason: WORKERS_UNAVAILABLE, message, stalled: false });
        };
        let connection = Connection::new(self.worker.clone(), self.charge.sibling());
        let Err(error) = connection.change(connector, request).await else { return Ok(()) };
        // Read again, since the kubelet may have updated a file during the request.
        let mounted = Box::pin(self.read_secrets(connect)).await.ok().and_then(Result::ok);
        Err(error.explain(request.has_settings(), &mounted.map_or_default(|mounted| mounted.redactor)))
    }

    /// Reads the Secrets at the first call. Most polls need none. The inner result says whether they fit into the budget.
    pub(crate) async fn secrets(&self, connect: &Connect) -> Result<Result<&MountedSecrets, PhaseFailure>, CallError> {
        let mounted = self.secrets.get_or_try_init(|| Box::pin(self.read_secrets(connect))).await?;
        Ok(mounted.as_ref().map_err(PhaseFailure::clone))
    }

    async fn read_secrets(&self, connect: &Connect) -> Result<Result<MountedSecrets, PhaseFailure>, CallError> {
        let (given, reader, mut found) = (given_secrets(connect), self.reader.sibling(), Vec::new());
        let mounted = [&given[..], &own_secrets(connect)].concat();
        // One at a time, since a response counts only once it is complete.
        for name in mounted {
            match reader.get::<Secret>(&name).await {
                Ok(secret) => found.push(secret),
                Err(error) => return explain_budget(error).map(Err),
            }
        }
        let listed = found.iter().take(given.len()).flatten().count();
        let rest = found.last().cloned().flatten();
        let secrets: Vec<Secret> = found.into_iter().flatten().collect();
        // Until its restart, a worker can quote a former value, which the operator does not know.
        let are_current =
            self.secrets_hash.zip(rest).is_some_and(|(hash, rest)| has_secrets(hash, &rest, &secrets[..listed]));
        let redactor = if are_current { Redactor::new(connect, &secrets) } else { Redactor::default() };
        Ok(reader.reserve(redactor.size()).map(|()| MountedSecrets { secrets, redactor, _reader: reader }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validations_that_hang_leave_room_for_a_deletion() {
        let (changes, settings) = (Semaphore::new(MAX_CHANGES), BTreeMap::new());
        let hanging: Vec<_> = std::iter::from_fn(|| admit(&changes, Request::Configure(&settings))).collect();
        assert_eq!(hanging.len(), MAX_CHANGES - RESERVED_CHANGES);
        assert!(admit(&changes, Request::Delete).is_some());
    }
}
