// SPDX-License-Identifier: Apache-2.0
//! Runs the audit log of `odradek-audit`: takes the events of requests, and writes their lines
//! (docs/protocol/audit-log.md).
//!
//! - `change_set` collects the changes of one request, and matches them with their results.
//! - `writer` writes the lines to the output, and `topic_copy` holds them for the audit topic.
//!
//! Only a change waits for the output. Requests of other brokers cause no events.
mod change_set;
mod topic_copy;
mod writer;

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use odradek_audit::{
    Activity, AuditLog, Begun, Caller, ChangeResult, EventType, Fields, NotAdmitted, Now, OpenChanges, Origin,
};
use odradek_model::{BrokerId, ClusterId, Planted, Principal};
use odradek_net::{ConnectionContext, Flow};
use odradek_peers::PRIVATE_LISTENER;
use odradek_platform::clock::{Clock, Random};
use odradek_security::service_account;
use odradek_wire::{ApiKey, ErrorCode};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};

pub(crate) use self::change_set::{ChangeSet, Resource, Results, resource_name};
use self::topic_copy::TopicCopy;
use crate::cluster::BROKER_PRINCIPAL_KIND;
use crate::metrics::Metrics;
use crate::planted::PlantedBug;

/// How long a change waits for its first line. It leaves two thirds of the time for which another broker waits for a forwarded
/// request.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest throttle, below the request timeout of clients. The next new summary throttles the client again.
const MAX_THROTTLE_MS: i64 = 20_000;

/// Which events are logged. No request can change it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
pub enum AuditLevel {
    Off,
    /// Changes, denied requests and failed logins.
    Changes,
    /// Also summaries of logins, reads, writes and commits.
    All,
}

/// Where the lines go.
pub trait AuditOutput: fmt::Debug + Send + Sync {
    /// Writes a part of `lines` without buffering it, and returns its length. The call may block for any time.
    ///
    /// # Errors
    /// Fails if nothing was written. The call is repeated later.
    fn write(&self, lines: &[u8]) -> io::Result<usize>;
}

/// The configuration of a broker's audit log.
#[derive(Clone, Debug)]
pub struct AuditOptions {
    pub level: AuditLevel,
    pub output: Arc<dyn AuditOutput>,
    /// Whether the lines are also copied to the audit topic.
    pub has_topic: bool,
    /// Memory for the summaries. Their lines may need as much again while the output is blocked.
    pub summary_bytes: usize,
}

/// The audit log of a broker.
#[derive(Debug)]
pub struct Audit {
    /// `None` at the level `Off`.
    active: Option<Arc<ActiveLog>>,
}

#[derive(Debug)]
struct ActiveLog {
    options: AuditOptions,
    log: Mutex<AuditLog<Flow>>,
    copy: Option<TopicCopy>,
    /// Wakes the writer.
    has_lines: Notify,
    /// The number of lines about changes that the output has accepted. It is sent again after each write.
    changes_written: watch::Sender<u64>,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    planted: Planted<PlantedBug>,
}

/// The client of a request.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub(crate) connection: &'a ConnectionContext,
    /// The field `via` of the request's header.
    pub(crate) via: Option<&'a str>,
}

impl<'a> From<&'a ConnectionContext> for Requester<'a> {
    fn from(connection: &'a ConnectionContext) -> Self {
        Self { connection, via: None }
    }
}

impl Requester<'_> {
    fn with_caller<T>(self, use_caller: impl FnOnce(Caller<'_>) -> T) -> T {
        let token = self.connection.token.get();
        use_caller(Caller {
            principal: Some(self.connection.principal()),
            address: self.connection.address.ip(),
            client_id: self.connection.client_id(),
            token_subject: token.as_ref().and_then(|token| token.subject.as_deref()),
            token_id: token.as_ref().and_then(|token| token.id.as_deref()),
            pod: token.as_ref().and_then(|token| token.pod.as_deref()),
            via: self.via,
        })
    }

    /// A forwarded request has a principal even if its client has not authenticated itself.
    fn holder(self) -> Flow {
        let principal = self.connection.principal();
        let is_anonymous = principal.kind == Principal::USER && principal.name == Principal::ANONYMOUS_NAME;
        // A tenant can create many ServiceAccounts, so a whole namespace counts as one account.
        let of_pod = principal.name.rsplit_once(':').filter(|_| principal.name.starts_with(service_account::PREFIX));
        let namespace = of_pod.map(|(namespace, _)| Principal::user(format!("{namespace}:*")));
        Flow::new(namespace.as_ref().or((!is_anonymous).then_some(principal)), self.connection.address.ip())
    }
}

/// Changes whose first lines are written. Dropping this logs their results as unknown, as after a disconnect.
#[derive(Debug, Default)]
pub(crate) struct RunningChanges {
    /// `None` if the changes are not logged, or have ended.
    open: Option<(Arc<ActiveLog>, OpenChanges<Flow>)>,
    /// The key of each change.
    keys: Vec<Arc<str>>,
}

impl RunningChanges {
    pub(crate) fn finish(mut self, mut results: Results) {
        let (effects, keys) = (std::mem::take(&mut results.effects), std::mem::take(&mut self.keys));
        self.end(|place| results.of(&keys[place]), effects);
    }

    fn end(&mut self, result: impl Fn(usize) -> ChangeResult, effects: Vec<Fields>) {
        if let Some((active, open)) = self.open.take() {
            active.update(|log, now| log.finish(open, result, effects, now));
        }
    }
}

impl Drop for RunningChanges {
    fn drop(&mut self) {
        self.end(|_| ChangeResult::Unknown(None), Vec::new());
    }
}

impl Audit {
    pub(crate) fn new(
        options: Option<AuditOptions>,
        (cluster, broker): (&ClusterId, BrokerId),
        clock: &Arc<dyn Clock>,
        random: &dyn Random,
        metrics: &Arc<Metrics>,
    ) -> Self {
        let active = options.filter(|options| options.level != AuditLevel::Off).map(|options| {
            let origin = Origin { cluster: cluster.as_str(), broker: broker.0, run: random.number() as u32 };
            let settings = Fields::default().text("level", &format!("{:?}", options.level));
            Arc::new(ActiveLog {
                log: Mutex::new(AuditLog::new(origin, settings, options.summary_bytes, now(clock.as_ref()))),
                copy: options.has_topic.then(TopicCopy::default),
                options,
                has_lines: Notify::new(),
                changes_written: watch::Sender::default(),
                clock: Arc::clone(clock),
                metrics: Arc::clone(metrics),
                planted: Planted::default(),
            })
        });
        Self { active }
    }

    /// The log, unless it is off or the client is another broker.
    fn for_client(&self, connection: &ConnectionContext) -> Option<&Arc<ActiveLog>> {
        let is_broker =
            || connection.authenticated_peer().is_some() || connection.principal().kind == BROKER_PRINCIPAL_KIND;
        self.active.as_ref().filter(|_| !is_broker())
    }

    /// Whether the changes of this client are logged.
    pub(crate) fn logs_changes(&self, connection: &ConnectionContext) -> bool {
        self.for_client(connection).is_some()
    }

    /// Whether the logins, reads, writes and commits of this client are logged.
    pub(crate) fn logs_uses(&self, connection: &ConnectionContext) -> bool {
        self.for_client(connection).is_some_and(|active| active.options.level == AuditLevel::All)
    }

    /// Waits until a line `begun` is written for each change, unless the changes of this client are not logged.
    ///
    /// # Errors
    /// Fails with the error for the client if the changes must not be executed.
    pub(crate) async fn begin(
        &self,
        requester: Requester<'_>,
        changes: ChangeSet,
    ) -> Result<RunningChanges, (ErrorCode, String)> {
        let Some(active) = self.for_client(requester.connection) else { return Ok(RunningChanges::default()) };
        let begun = active.begin(requester, changes).await;
        begun.inspect_err(|_| _ = active.metrics.audit.rejected_changes.inc())
    }

    /// Throttles a client that causes too many lines.
    fn record_use(&self, connection: &ConnectionContext, activity: &Activity<'_>, bytes: u64) {
        let Some(active) = self.active.as_ref().filter(|_| self.logs_uses(connection)) else { return };
        let requester = Requester::from(connection);
        // A repetition needs neither the token nor the time.
        let (principal, address) = (Some(connection.principal()), connection.address.ip());
        let known =
            Caller { principal, address, client_id: "", token_subject: None, token_id: None, pod: None, via: None };
        if active.log.lock().count_use(&known, activity, bytes) {
            return;
        }
        let throttle_ms = requester.with_caller(|caller| {
            active.update(|log, now| {
                // Another thread may have been faster.
                let is_counted = log.count_use(&caller, activity, bytes);
                if is_counted { 0 } else { log.record_use(&requester.holder(), &caller, activity, bytes, now) }
            })
        });
        connection.throttle.throttle(throttle_ms.min(MAX_THROTTLE_MS));
    }

    /// Records a request that ACLs have denied. `reason` may add two texts.
    pub(crate) fn record_denial(
        &self,
        requester: Requester<'_>,
        activity: &Activity<'_>,
        reason: impl FnOnce() -> Fields,
    ) {
        let Some(active) = self.for_client(requester.connection) else { return };
        requester.with_caller(|caller| {
            active.update(|log, now| log.record_refusal(&requester.holder(), &caller, activity, reason, now));
        });
    }

    /// Records that a client has appended records to a topic.
    pub(crate) fn record_write(&self, connection: &ConnectionContext, topic: &str, bytes: usize) {
        let activity =
            Activity { kind: EventType::Write, action: ApiKey::Produce.name(), resource: "topic", name: topic };
        self.record_use(connection, &activity, bytes as u64);
    }

    /// Records the bytes of records in a response, given for each partition with the name of its topic. Successive partitions of
    /// one topic count as one read.
    pub(crate) fn record_reads<'a>(
        &self,
        connection: &ConnectionContext,
        api: ApiKey,
        partitions: impl Iterator<Item = (&'a str, usize)>,
    ) {
        let mut partitions = partitions.filter(|(_, bytes)| *bytes > 0).peekable();
        while let Some((name, mut bytes)) = partitions.next() {
            while let Some((_, more)) = partitions.next_if(|(next, _)| *next == name) {
                bytes += more;
            }
            self.record_use(
                connection,
                &Activity { kind: EventType::Read, action: api.name(), resource: "topic", name },
                bytes as u64,
            );
        }
    }

    /// Records a commit of offsets if its client is no member of the group, which is how tools reset offsets.
    pub(crate) fn record_commit(&self, connection: &ConnectionContext, api: ApiKey, group: &str, generation: i32) {
        if generation < 0 {
            self.record_use(
                connection,
                &Activity { kind: EventType::Commit, action: api.name(), resource: "group", name: group },
                0,
            );
        }
    }

    /// Records a login with this mechanism.
    pub(crate) fn record_login(&self, connection: &ConnectionContext, mechanism: &'static str) {
        self.record_use(connection, &login(EventType::Login, mechanism, connection), 0);
        connection.throttle.throttle(self.new_connection_throttle_ms(connection));
    }

    /// How long a new connection has to wait, because its account or address is flooding the log. Otherwise a client could escape
    /// its throttle by connecting again.
    pub(crate) fn new_connection_throttle_ms(&self, connection: &ConnectionContext) -> i64 {
        let Some(active) = self.active.as_ref().filter(|_| self.logs_uses(connection)) else { return 0 };
        active.update(|log, now| log.throttle_ms(&Requester::from(connection).holder(), now)).min(MAX_THROTTLE_MS)
    }

    /// Records a failed login. `user` must be `None` unless the broker knows that user, since a client may have sent its
    /// password as the name.
    pub(crate) fn record_failed_login(
        &self,
        connection: &ConnectionContext,
        mechanism: &'static str,
        user: Option<&Principal>,
    ) {
        let Some(active) = self.for_client(connection) else { return };
        let (requester, activity) = (Requester::from(connection), login(EventType::LoginFailed, mechanism, connection));
        requester.with_caller(|caller| {
            let caller = Caller { principal: user, ..caller };
            active.update(|log, now| log.record_refusal(&requester.holder(), &caller, &activity, Fields::default, now));
        });
    }
}

impl ActiveLog {
    /// Calls the state machine, and wakes the writer if there are lines then.
    fn update<T>(&self, call: impl FnOnce(&mut AuditLog<Flow>, Now) -> T) -> T {
        let mut log = self.log.lock();
        let losses = log.losses();
        let result = call(&mut log, now(self.clock.as_ref()));
        self.metrics.audit.lost_events.inc_by(log.losses() - losses);
        if log.has_lines() {
            self.has_lines.notify_one();
        }
        result
    }

    async fn begin(
        self: &Arc<Self>,
        requester: Requester<'_>,
        changes: ChangeSet,
    ) -> Result<RunningChanges, (ErrorCode, String)> {
        let deadline = Instant::now() + BEGIN_TIMEOUT;
        let (mut list, keys) = changes.into_parts();
        // Only the operator can use this listener, unless no client has to authenticate itself.
        let (holder, is_exempt) = (requester.holder(), *requester.connection.listener == *PRIVATE_LISTENER);
        let blocked = || {
            let message = "nothing was changed, because the broker cannot write its audit log; check what reads the broker's \
                           standard output, and try again";
            (ErrorCode::RequestTimedOut, message.to_owned())
        };
        let mut written = self.changes_written.subscribe();
        let Begun { position, changes } = loop {
            let begun = requester
                .with_caller(|caller| self.update(|log, now| log.begin(&holder, is_exempt, &caller, &mut list, now)));
            match begun {
                Ok(begun) => break begun,
                Err(NotAdmitted::TooLong) => {
                    let message = "the request has too many changes for the audit log; split it into smaller requests";
                    return Err((ErrorCode::PolicyViolation, message.to_owned()));
                }
                Err(reason @ (NotAdmitted::TooFast(wait_ms) | NotAdmitted::Busy(wait_ms))) => {
                    let wait = Duration::from_millis(wait_ms.unsigned_abs());
                    if Instant::now() + wait >= deadline {
                        let (cause, advice) = match reason {
                            NotAdmitted::Busy(_) => {
                                ("all accounts together have".to_owned(), "send fewer changes, or ")
                            }
                            _ => (format!("{holder} has"), ""),
                        };
                        let message = format!(
                            "nothing was changed, because {cause} caused too many lines in the audit log; {advice}try again in {} s",
                            wait.as_secs() + 1
                        );
                        return Err((ErrorCode::RequestTimedOut, message));
                    }
                    sleep(wait).await;
                }
                Err(NotAdmitted::Full) => drop(timeout_at(deadline, written.changed()).await.map_err(|_| blocked())?),
            }
        };
        let mut running = RunningChanges { open: Some((Arc::clone(self), changes)), keys };
        let is_written = self.planted.has(PlantedBug::BegunWrittenLate)
            || timeout_at(deadline, written.wait_for(|written| *written >= position)).await.is_ok();
        if !is_written {
            running.end(|_| ChangeResult::Failed(ErrorCode::RequestTimedOut.name()), Vec::new());
            return Err(blocked());
        }
        Ok(running)
    }
}

fn login<'a>(kind: EventType, mechanism: &'static str, connection: &'a ConnectionContext) -> Activity<'a> {
    Activity { kind, action: mechanism, resource: "listener", name: &connection.listener }
}

fn now(clock: &dyn Clock) -> Now {
    Now { wall_ms: clock.now_ms(), monotonic: clock.monotonic() }
}
