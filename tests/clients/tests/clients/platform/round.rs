// SPDX-License-Identifier: Apache-2.0
//! Repeats the attempts of callers during a round. An attempt may fail, but each caller must succeed after the faults.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use odradek_harness::ProxyApi;
use parking_lot::Mutex;
use serde_json::Value;

use super::history::{History, Origin};
use super::programs::{Endpoints, RECOVERY_TIMEOUT};

/// Between the attempts of a caller, so that twenty callers make at most 100 attempts a second.
const PAUSE: Duration = Duration::from_millis(200);

/// What the threads of a round share.
pub(super) struct Round<'a> {
    /// Counts from 1. It is also the version of the schemas, so no program has them in its cache when the round begins.
    pub(super) number: u32,
    pub(super) changes_leaders: bool,
    pub(super) endpoints: &'a Endpoints,
    pub(super) history: &'a Mutex<History>,
    /// Whether a reader has returned an order as not decoded.
    pub(super) has_undecoded: AtomicBool,
    /// Whether the direct worker has got a job with the previous round's schema, which lies behind jobs with the new one.
    pub(super) has_known_job: AtomicBool,
    /// When the faults ended.
    pub(super) healed: OnceLock<Instant>,
    /// When the last writer ended.
    pub(super) written: OnceLock<Instant>,
}

impl<'a> Round<'a> {
    pub(super) fn new(
        number: u32,
        changes_leaders: bool,
        endpoints: &'a Endpoints,
        history: &'a Mutex<History>,
    ) -> Self {
        let (healed, written) = (OnceLock::new(), OnceLock::new());
        Self {
            number,
            changes_leaders,
            endpoints,
            history,
            has_undecoded: AtomicBool::new(false),
            has_known_job: AtomicBool::new(false),
            healed,
            written,
        }
    }

    pub(super) fn origin(&self, caller: &str) -> Origin {
        Origin { round: self.number, caller: caller.to_owned() }
    }

    pub(super) fn report(&self, kind: &'static str, caller: &str, detail: String) {
        self.history.lock().report(kind, self.origin(caller), detail);
    }
}

/// A response that no fault excuses, such as a status that tells a caller not to repeat a valid request.
#[derive(Debug)]
pub(super) struct WrongResponse(pub(super) String);

impl fmt::Display for WrongResponse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for WrongResponse {}

/// The error for a valid request that got this status.
pub(super) fn failure(request: &str, status: u16, body: &str) -> anyhow::Error {
    let text = format!("{request}: {status} {body}");
    if matches!(status, 408 | 429 | 502..=504) { anyhow!(text) } else { WrongResponse(text).into() }
}

/// Sends a valid request. Returns the body of a response with a success or a `tolerated` status.
pub(super) fn call(api: &ProxyApi, request: &str, body: &Value, tolerated: &[u16]) -> Result<Value> {
    let (status, response) = api.call(request, body)?;
    if !matches!(status, 200 | 204) && !tolerated.contains(&status) {
        return Err(failure(request, status, &response.to_string()));
    }
    Ok(response)
}

/// A field that contains an offset or a count.
pub(super) fn number(object: &Value, field: &str) -> Result<usize> {
    Ok(object[field].as_u64().with_context(|| format!("no number `{field}` in {object}"))? as usize)
}

/// A part of a caller's work, usually for one topic.
pub(super) trait Task: Send {
    fn describe(&self) -> String;

    fn attempt(&mut self, round: &Round<'_>, origin: Origin) -> Result<()>;

    /// Whether the task has done what this round requires so far.
    fn is_complete(&self, round: &Round<'_>) -> bool;
}

/// Attempts its tasks in turn. It reports and drops a task that cannot succeed, so the run goes on to other violations.
pub(super) struct Caller {
    name: String,
    tasks: Vec<Box<dyn Task>>,
}

impl Caller {
    pub(super) fn new<T: Task + 'static>(name: String, tasks: impl IntoIterator<Item = T>) -> Self {
        Self { name, tasks: tasks.into_iter().map(|task| Box::new(task) as Box<dyn Task>).collect() }
    }

    /// Works until `until` is set, and then until all tasks are complete.
    pub(super) fn run(&mut self, round: &Round<'_>, until: &OnceLock<Instant>) {
        let mut is_busy = true;
        while std::mem::take(&mut is_busy) {
            self.tasks.retain_mut(|task| {
                if until.get().is_some() && task.is_complete(round) {
                    return true;
                }
                is_busy = true;
                // Each task gets an attempt after the deadline, since another task may have used up the time.
                let is_last = until.get().is_some_and(|since| since.elapsed() > RECOVERY_TIMEOUT);
                let (kind, error) = match task.attempt(round, round.origin(&self.name)).err() {
                    Some(error) if error.is::<WrongResponse>() => ("wrong response", error),
                    error if is_last && !task.is_complete(round) => {
                        ("no recovery", error.unwrap_or_else(|| anyhow!("records are missing")))
                    }
                    _ => {
                        sleep(PAUSE);
                        return true;
                    }
                };
                round.report(kind, &self.name, format!("{}: {error:#}", task.describe()));
                false
            });
        }
    }
}
