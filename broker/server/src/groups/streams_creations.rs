// SPDX-License-Identifier: Apache-2.0
//! Tracks the running and the failed attempts to create internal topics for streams groups.
//!
//! While topics are missing, every heartbeat of the group asks for their creation, but only one attempt per group runs
//! at a time. After a failure, only the client whose attempt failed backs off, since another client may have the
//! necessary permission or quota.
use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::Arc;

use odradek_model::MonotonicTime;
use odradek_net::log_rate_limiter::LogRateLimiter;
use odradek_net::{ConnectionContext, Flow};
use parking_lot::{Mutex, MutexGuard};

/// A request has at most the 2 MiB of a topology, and usually a few KB.
const MAX_RUNNING: usize = 32;
/// The controller executes one command at a time, so more would only wait.
const MAX_RUNNING_PER_FLOW: usize = 2;
/// Some 1 MB, and a few microseconds for a search. Beyond it the oldest failure is dropped.
const MAX_FAILURES: usize = 1_024;
/// A reason can repeat the value of a config.
const MAX_REASON_CHARS: usize = 400;
/// Eight heartbeats of a waiting member. Kafka waits 10 s.
const BACKOFF_MS: i64 = 2_000;

/// Why a topic was not created. Displayed as a sentence for users.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct CreationError {
    pub(crate) topic: Arc<str>,
    pub(crate) reason: Arc<str>,
}

impl CreationError {
    pub(crate) fn new(topic: &str, reason: &str) -> Self {
        Self { topic: topic.into(), reason: format!("{:.MAX_REASON_CHARS$}", reason.trim_end_matches('.')).into() }
    }
}

impl fmt::Display for CreationError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cannot create topic {}: {}.", self.topic, self.reason)
    }
}

#[derive(Debug, Default)]
pub(crate) struct StreamsCreations {
    /// Limits the warnings about failed creations.
    pub(crate) warnings: LogRateLimiter,
    /// Groups are known by the hashes of their ids, which can have 32 KiB.
    hasher: RandomState,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    running: HashMap<u64, Client>,
    /// The oldest first; at most one for each group and client.
    failures: VecDeque<FailedCreation>,
}

/// What ACLs can distinguish.
#[derive(Debug, PartialEq)]
struct Client {
    flow: Flow,
    host: IpAddr,
}

#[derive(Debug)]
struct FailedCreation {
    group: u64,
    client: Client,
    retry_at: MonotonicTime,
    error: CreationError,
}

impl StreamsCreations {
    /// Whether the client may create the group's topics now. If so, [`Self::finish`] must follow.
    pub(crate) fn try_start(&self, group_id: &str, connection: &ConnectionContext, now: MonotonicTime) -> bool {
        let client = Client { flow: connection.flow(), host: connection.address.ip() };
        let (group, mut state) = self.lock(group_id);
        let must_wait = state.running.contains_key(&group)
            || state.running.len() >= MAX_RUNNING
            || state.running.values().filter(|other| other.flow == client.flow).count() >= MAX_RUNNING_PER_FLOW
            || state.failures.iter().any(|one| one.group == group && now < one.retry_at && one.client == client);
        if !must_wait {
            state.running.insert(group, client);
        }
        !must_wait
    }

    /// A success removes all failures of the group.
    pub(crate) fn finish(&self, group_id: &str, error: Option<CreationError>, now: MonotonicTime) {
        let (group, mut state) = self.lock(group_id);
        let client = state.running.remove(&group).expect("the creation has started");
        state.failures.retain(|one| one.group != group || (error.is_some() && one.client != client));
        if let Some(error) = error {
            if state.failures.len() == MAX_FAILURES {
                state.failures.pop_front();
            }
            let retry_at = MonotonicTime(now.0 + BACKOFF_MS);
            state.failures.push_back(FailedCreation { group, client, retry_at, error });
        }
    }

    /// Of any client. The group may no longer miss the topic.
    pub(crate) fn last_error(&self, group_id: &str) -> Option<CreationError> {
        let (group, state) = self.lock(group_id);
        state.failures.iter().rfind(|one| one.group == group).map(|one| one.error.clone())
    }

    fn lock(&self, group_id: &str) -> (u64, MutexGuard<'_, State>) {
        (self.hasher.hash_one(group_id), self.state.lock())
    }
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;

    fn start(creations: &StreamsCreations, group: &str, host: u8, now: i64) -> bool {
        let connection = ConnectionContext::new("test".into(), ([10, 0, 0, host], 1).into(), CancellationToken::new());
        creations.try_start(group, &connection, MonotonicTime(now))
    }

    fn fail(creations: &StreamsCreations, group: &str) {
        creations.finish(group, Some(CreationError::new("t", "refused")), MonotonicTime(0));
    }

    #[test]
    fn a_group_has_one_creation_and_only_the_failed_client_backs_off() {
        let creations = &StreamsCreations::default();
        assert_eq!([1, 1, 2].map(|host| start(creations, "g", host, 0)), [true, false, false]);
        fail(creations, "g");
        assert_eq!([1, 2].map(|host| start(creations, "g", host, 0)), [false, true]);
        fail(creations, "g");
        assert_eq!([BACKOFF_MS - 1, BACKOFF_MS].map(|now| start(creations, "g", 1, now)), [false, true]);
        assert!(creations.last_error("g").is_some());
        creations.finish("g", None, MonotonicTime(BACKOFF_MS));
        assert_eq!(creations.last_error("g"), None);
    }

    #[test]
    fn failures_and_running_creations_are_bounded() {
        let creations = &StreamsCreations::default();
        for group in (0..=MAX_FAILURES).map(|number| number.to_string()) {
            assert!(start(creations, &group, 0, 0));
            fail(creations, &group);
        }
        assert_eq!(["0", "1"].map(|group| creations.last_error(group).is_some()), [false, true]);
        assert_eq!(["a", "b", "c"].map(|group| start(creations, group, 0, 0)), [true, true, false]);
        let others = (1..100).filter(|host| start(creations, &host.to_string(), *host, 0));
        assert_eq!(others.count(), MAX_RUNNING - MAX_RUNNING_PER_FLOW);
    }
}
