// SPDX-License-Identifier: Apache-2.0
//! Starts and stops the workers and planners as the metadata changes, and answers questions about mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::MirrorImage;
use odradek_mirroring::{Planted, Problem, Reason};
use odradek_model::{MirrorId, MirrorSpec};
use odradek_peers::PeerLane;
use odradek_security::source_credentials::{CredentialKey, SourceCredentials};
use odradek_wire::messages::MirrorDescription;
use odradek_wire::private::{
    DescribeMirrorRequest, DescribeMirrorResponse, MirrorProgressRequest, MirrorProgressResponse,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use crate::context::{Context, MirrorCounters, MirrorParts};
use crate::description::{self, wire_problem};
use crate::planner::{self, Planner, ask_worker};
use crate::source::Source;
use crate::worker::{ReportRequest, Worker};

/// How long a description waits for the active controller, before it is built from the metadata alone.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a dry run may take. Its handler waits 12 s.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(10);
/// The questions that may wait for a worker. Only the planner asks, but an old one may not have stopped yet.
const MAX_REPORT_REQUESTS: usize = 4;

/// The tasks of one revision of a mirror. They stop when this is dropped.
#[derive(Debug)]
struct Running {
    revision: i64,
    worker: mpsc::Sender<ReportRequest>,
    _stop_worker: DropGuard,
    planner: Option<(Arc<Planner>, DropGuard)>,
}

/// All mirrors on one broker.
#[derive(Debug)]
pub struct Mirrors {
    context: Arc<Context>,
    /// At most [`MAX_MIRRORS`](odradek_model::MAX_MIRRORS).
    running: Mutex<BTreeMap<MirrorId, Running>>,
}

impl Mirrors {
    /// Starts no task yet.
    pub fn new(parts: MirrorParts) -> Arc<Self> {
        let context = Arc::new(Context { parts, counters: Mutex::default(), planted: Planted::default() });
        Arc::new(Self { context, running: Mutex::default() })
    }

    /// Runs a worker for each mirror, and a planner too while this broker is the active controller, until `stopping`.
    pub fn spawn_tasks(self: &Arc<Self>, tasks: &TaskTracker, stopping: &CancellationToken) {
        let (mirrors, tracker, stop) = (Arc::clone(self), tasks.clone(), stopping.clone());
        let parts = &self.context.parts;
        let (mut applied, mut status) = (parts.replicas.metadata.applied(), parts.controller.status());
        let supervise = async move {
            loop {
                let is_controller = status.borrow_and_update().is_controller;
                applied.borrow_and_update();
                mirrors.reconcile(is_controller, &tracker);
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return mirrors.running.lock().clear(),
                    Ok(()) = applied.changed() => {}
                    Ok(()) = status.changed() => {}
                }
            }
        };
        parts.failure.spawn(&parts.runtime, "mirrors", tasks.track_future(supervise));
    }

    fn reconcile(&self, is_controller: bool, tasks: &TaskTracker) {
        let image = self.context.parts.replicas.image();
        let mut running = self.running.lock();
        self.context.counters.lock().retain(|id, _| image.mirror_by_id(*id).is_some());
        // During a restore, the logs are not ready for comparisons.
        let wanted = |id: &MirrorId| image.mirror_by_id(*id).filter(|_| !image.is_restoring());
        running.retain(|id, running| wanted(id).is_some_and(|mirror| mirror.revision == running.revision));
        for mirror in image.mirrors().filter(|mirror| wanted(&mirror.id).is_some()) {
            let running = running.entry(mirror.id).or_insert_with(|| self.start_worker(mirror, tasks));
            match &running.planner {
                Some(_) if !is_controller => running.planner = None,
                Some((planner, _)) => planner.wake(),
                None if is_controller => {
                    let planner =
                        Arc::new(Planner::new(Arc::clone(&self.context), Arc::clone(mirror), running.worker.clone()));
                    let task = Arc::clone(&planner);
                    running.planner =
                        Some((planner, self.spawn("mirror planner", tasks, async move { task.run().await })));
                }
                None => {}
            }
        }
    }

    fn start_worker(&self, mirror: &Arc<MirrorImage>, tasks: &TaskTracker) -> Running {
        let counters = || MirrorCounters { name: mirror.name.clone(), ..MirrorCounters::default() };
        self.context.counters.lock().entry(mirror.id).or_insert_with(counters);
        let (worker, requests) = mpsc::channel(MAX_REPORT_REQUESTS);
        let run = Worker::new(Arc::clone(&self.context), Arc::clone(mirror)).run(requests);
        Running {
            revision: mirror.revision,
            worker,
            _stop_worker: self.spawn("mirror worker", tasks, run),
            planner: None,
        }
    }

    fn spawn(
        &self,
        name: &'static str,
        tasks: &TaskTracker,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> DropGuard {
        let (stop, parts, task) = (CancellationToken::new(), &self.context.parts, Box::pin(task));
        let guard = stop.clone().drop_guard();
        let task = async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = task => {}
            }
        };
        parts.failure.spawn(&parts.runtime, name, tasks.track_future(task));
        guard
    }

    /// The names of all mirrors, and of deleted ones that have left read-only topics, in ascending order.
    pub fn names(&self) -> Vec<String> {
        let image = self.context.parts.replicas.image();
        let with_topics =
            image.mirrored_topics().filter(|(topic, _)| topic.is_mirrored()).map(|(_, topic)| &topic.mirror_name);
        let names: BTreeSet<&String> = image.mirrors().map(|mirror| &mirror.name).chain(with_topics).collect();
        names.into_iter().cloned().collect()
    }

    /// Describes a mirror, or the topics that a deleted one has left. If the active controller does not respond within three
    /// seconds, the description has no progress.
    pub async fn describe(&self, name: &str) -> Option<MirrorDescription> {
        let parts = &self.context.parts;
        let (image, controller) = (parts.replicas.image(), parts.controller.status().borrow().controller);
        if let Some((mirror, controller)) = image.mirror(name).zip(controller) {
            let request = DescribeMirrorRequest { mirror_id: mirror.id.0, metadata_end: image.end_offset() };
            let response = if controller == parts.broker_id {
                Some(self.answer_description(&request).await)
            } else {
                parts.peers.call(controller, PeerLane::Admin, &request, DESCRIBE_TIMEOUT).await.ok()
            };
            if let Some(description) = response.and_then(|mut response| response.mirrors.pop()) {
                return Some(description);
            }
        }
        description::stored(&parts.replicas.image(), name, parts.clock.now_ms())
    }

    /// Asks the source what a mirror with these settings would copy. It changes nothing, and ends within ten seconds.
    pub async fn preview(&self, name: &str, spec: &MirrorSpec, credentials: SourceCredentials) -> MirrorDescription {
        let source = Source::new(Arc::clone(&self.context.parts.options.network), spec.source.clone(), credentials);
        let preview =
            tokio::time::timeout(PREVIEW_TIMEOUT, Box::pin(planner::preview(&self.context, name, spec, source)));
        preview.await.unwrap_or_else(|_| {
            let message = "the source has not responded within 10 s. Check its addresses, and that the brokers here can reach them";
            let problems = vec![wire_problem(&Problem::new(Reason::SourceUnavailable, message), -1)];
            MirrorDescription { has_progress: true, problems, ..description::of_spec(name, spec) }
        })
    }

    /// The key with which credentials are stored in the metadata.
    ///
    /// # Errors
    /// Fails if a single broker cannot read or create its key file.
    pub async fn key(&self) -> Result<CredentialKey, String> {
        self.context.key().await
    }

    /// The descriptions of the mirrors whose planners run on this broker, which is the active controller.
    pub fn planned(&self) -> Vec<MirrorDescription> {
        let planners: Vec<_> =
            self.running.lock().values().filter_map(|running| Some(Arc::clone(&running.planner.as_ref()?.0))).collect();
        planners.iter().filter_map(|planner| planner.describe()).collect()
    }

    /// What this broker has done for each existing mirror.
    pub fn counters(&self) -> Vec<MirrorCounters> {
        self.context.counters.lock().values().cloned().collect()
    }

    /// Answers a planner's question about the partitions that this broker leads.
    pub async fn answer_progress(&self, request: &MirrorProgressRequest) -> MirrorProgressResponse {
        let worker = self.running.lock().get(&MirrorId(request.mirror_id)).map(|running| running.worker.clone());
        let Some(worker) = worker else { return MirrorProgressResponse::default() };
        ask_worker(&worker).await.unwrap_or_default()
    }

    /// Answers another broker's question about a mirror whose planner runs here.
    pub async fn answer_description(&self, request: &DescribeMirrorRequest) -> DescribeMirrorResponse {
        let (replicas, id) = (&self.context.parts.replicas, MirrorId(request.mirror_id));
        let is_applied = replicas.metadata.applies_within(request.metadata_end, DESCRIBE_TIMEOUT / 2).await;
        let revision = replicas.image().mirror_by_id(id).map(|mirror| mirror.revision).filter(|_| is_applied);
        let planner = self
            .running
            .lock()
            .get(&id)
            .filter(|running| Some(running.revision) == revision)
            .and_then(|running| Some(Arc::clone(&running.planner.as_ref()?.0)));
        DescribeMirrorResponse { mirrors: planner.and_then(|planner| planner.describe()).into_iter().collect() }
    }
}
