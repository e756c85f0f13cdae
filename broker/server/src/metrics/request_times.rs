// SPDX-License-Identifier: Apache-2.0
//! The durations of the most frequent requests, with and without their waits (`RequestMetrics` in Kafka).
use std::time::Duration;

use odradek_replication_tasks::metrics::Histogram;
use odradek_wire::ApiKey;

/// The requests whose durations are measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimedRequest {
    Produce,
    FetchConsumer,
    FetchFollower,
    OffsetCommit,
    Metadata,
}

impl TimedRequest {
    pub(crate) const ALL: [Self; 5] =
        [Self::Produce, Self::FetchConsumer, Self::FetchFollower, Self::OffsetCommit, Self::Metadata];
    /// Those whose handlers report how long they have waited.
    pub(crate) const WITH_WAITS: [Self; 3] = [Self::Produce, Self::FetchConsumer, Self::FetchFollower];

    /// `None` if the requests with this key are not measured.
    pub(crate) fn of(key: ApiKey, is_from_broker: bool) -> Option<Self> {
        match key {
            ApiKey::Produce => Some(Self::Produce),
            ApiKey::Fetch if is_from_broker => Some(Self::FetchFollower),
            ApiKey::Fetch => Some(Self::FetchConsumer),
            ApiKey::OffsetCommit => Some(Self::OffsetCommit),
            ApiKey::Metadata => Some(Self::Metadata),
            _ => None,
        }
    }

    /// The value of the label `request`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Produce => "Produce",
            Self::FetchConsumer => "FetchConsumer",
            Self::FetchFollower => "FetchFollower",
            Self::OffsetCommit => "OffsetCommit",
            Self::Metadata => "Metadata",
        }
    }
}

/// The histograms, in the order of [`TimedRequest`].
#[derive(Debug, Default)]
pub(crate) struct RequestTimes {
    pub(crate) total: [Histogram; TimedRequest::ALL.len()],
    /// Without the waits.
    pub(crate) local: [Histogram; TimedRequest::WITH_WAITS.len()],
    /// The waits.
    pub(crate) remote: [Histogram; TimedRequest::WITH_WAITS.len()],
}

impl RequestTimes {
    /// Counts a request that took `total`, of which it has `waited` for commits or for new records.
    pub(crate) fn observe(&self, request: TimedRequest, total: Duration, waited: Duration) {
        let at = request as usize;
        self.total[at].observe(total);
        if let Some((local, remote)) = self.local.get(at).zip(self.remote.get(at)) {
            local.observe(total.saturating_sub(waited));
            remote.observe(waited);
        }
    }

    /// The durations that show a slow broker. A fetch waits for as long as its client wants.
    pub(crate) fn without_idle_waits(&self, request: TimedRequest) -> &Histogram {
        match request {
            TimedRequest::FetchConsumer | TimedRequest::FetchFollower => &self.local[request as usize],
            TimedRequest::Produce | TimedRequest::OffsetCommit | TimedRequest::Metadata => {
                &self.total[request as usize]
            }
        }
    }
}
