// SPDX-License-Identifier: Apache-2.0
//! The timeouts, intervals and size limits of a quorum member. Safety does not depend on them.

/// All times are milliseconds of the caller's monotonic clock.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumSettings {
    /// Contact with a broker lasts this long after its last message.
    pub session_timeout_ms: u64,
    /// A broker without a message for this long is probed (`silence.rs`). With the longest pause between two of its
    /// messages, [`Self::fetch_max_wait_ms`], and the half second of a probe, a process that was stopped for a second has
    /// responded again before anybody decides about it.
    pub silence_ms: u64,
    /// With one or two voters, another broker may acquire a Lease that has not changed for this long.
    pub lease_duration_ms: u64,
    /// The holder renews the Lease this often: a third of the duration, so that two lost renewals do no harm.
    pub lease_renew_interval_ms: u64,
    /// After a commit, the controller renews the Lease as soon as its last write is this old, in order to record the
    /// commit point. So the API server gets at most two writes a second, and only while the metadata changes.
    pub lease_commit_interval_ms: u64,
    /// How often the Lease is read while in contact with the controller, in case a watch is silent or missing.
    pub lease_poll_interval_ms: u64,
    /// A candidate without progress for this long releases the Lease and backs off.
    pub candidate_timeout_ms: u64,
    /// Shortest back-off of a candidate; a random time of up to the same length is added.
    pub backoff_ms: u64,
    /// A dead voter of three to five is replaced after this time; at once if its broker has registered another folder.
    pub replace_voter_after_ms: u64,
    /// The controller delays the response to a fetch without new records by at most this time. Far below the session
    /// timeout, since each response renews the contact.
    pub fetch_max_wait_ms: u64,
    /// A request without a response for this long is repeated. Above the delay of a fetch on a slow network.
    pub request_timeout_ms: u64,
    /// Pause before a refused fetch, a status request or a failed Lease call is repeated.
    pub retry_backoff_ms: u64,
    /// Longest pause between failed reads of the Lease while in contact with the controller, when no decision
    /// depends on the Lease. The holder writes as often anyway.
    pub lease_read_backoff_max_ms: u64,
    /// Bytes that a fetch asks for at first, and on a slow link. 64 KiB arrive within a request timeout at 350 kbit/s.
    pub min_response_bytes: usize,
    /// Bytes of batches or of a snapshot in one response on a fast link.
    pub max_response_bytes: usize,
    /// Largest snapshot that is fetched; a larger one is an error of the sender. 100 bytes for each of 10 million
    /// partitions, the metadata log's own limit.
    pub max_snapshot_bytes: u64,
}

impl Default for QuorumSettings {
    fn default() -> Self {
        Self {
            session_timeout_ms: 6_000,
            silence_ms: 1_000,
            lease_duration_ms: 6_000,
            lease_renew_interval_ms: 2_000,
            lease_commit_interval_ms: 500,
            lease_poll_interval_ms: 10_000,
            candidate_timeout_ms: 2_000,
            backoff_ms: 500,
            replace_voter_after_ms: 30_000,
            fetch_max_wait_ms: 250,
            request_timeout_ms: 1_500,
            retry_backoff_ms: 250,
            lease_read_backoff_max_ms: 2_000,
            min_response_bytes: 64 << 10,
            max_response_bytes: 1 << 20,
            max_snapshot_bytes: 1 << 30,
        }
    }
}
