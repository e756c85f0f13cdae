// SPDX-License-Identifier: Apache-2.0
//! Decides whether the high watermarks of the source's leader can be believed (docs/protocol/mirrors.md, "Copying a partition").
//!
//! Two kinds of leader report less than the source has committed. One that is cut off from its cluster does not learn that it was
//! replaced, which only another broker can tell. A new one has yet to hear from its followers, and rejects ListOffsets until then.

use odradek_model::{MonotonicTime, Offset};

use crate::planted::{Planted, PlantedBug};
use crate::problem::Problem;

/// The pause before ListOffsets is repeated. A new leader usually needs one fetch of its followers.
const RETRY_MS: i64 = 500;
/// After this time, it is reported that ListOffsets keeps failing.
const FAILURE_TIMEOUT_MS: i64 = 30_000;

/// The high watermark that the leader has returned for ListOffsets on this connection.
#[derive(Clone, Copy, Debug, Default)]
enum Settled {
    /// ListOffsets names a topic without its id, so a fetch first has to show that the broker has the right one.
    #[default]
    AwaitsFetch,
    Unknown,
    Asked,
    RetryAt(MonotonicTime),
    At(Offset),
}

/// What is known about the broker from which a partition is fetched.
#[derive(Debug, Default)]
pub(crate) struct SourceLeader {
    /// When the last lookup began in which two brokers knew of no later leader.
    confirmed: Option<MonotonicTime>,
    settled: Settled,
    /// Since when ListOffsets has failed, and why. It is rare, and so takes no room in each partition.
    failure: Option<Box<(MonotonicTime, Problem)>>,
}

impl SourceLeader {
    pub(crate) fn confirm(&mut self, asked: MonotonicTime) {
        self.confirmed = Some(asked);
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.confirmed.is_some()
    }

    /// The broker may have restarted.
    pub(crate) fn forget_high_watermark(&mut self) {
        (self.settled, self.failure) = (Settled::AwaitsFetch, None);
    }

    pub(crate) fn on_fetched(&mut self) {
        if matches!(self.settled, Settled::AwaitsFetch) {
            self.settled = Settled::Unknown;
        }
    }

    /// Whether ListOffsets has to be sent now. If so, it counts as sent.
    pub(crate) fn take_question(&mut self, now: MonotonicTime) -> bool {
        let is_due = matches!(self.settled, Settled::Unknown) || self.next_question().is_some_and(|time| time <= now);
        let asks = is_due && self.is_confirmed();
        if asks {
            self.settled = Settled::Asked;
        }
        asks
    }

    pub(crate) fn next_question(&self) -> Option<MonotonicTime> {
        if let Settled::RetryAt(time) = self.settled { Some(time) } else { None }
    }

    pub(crate) fn on_answer(&mut self, outcome: Result<Offset, Problem>, now: MonotonicTime) {
        let since = self.failure.take().map_or(now, |failure| failure.0);
        match outcome {
            Ok(high_watermark) => self.settled = Settled::At(high_watermark),
            Err(problem) => {
                self.settled = Settled::RetryAt(MonotonicTime(now.0 + RETRY_MS));
                self.failure = Some(Box::new((since, problem)));
            }
        }
    }

    /// The moment before which the source has committed nothing above a high watermark that it has reported for a request from
    /// `asked`. It is `None` if that value proves nothing.
    pub(crate) fn complete_at(
        &self,
        high_watermark: Offset,
        asked: MonotonicTime,
        planted: Planted,
    ) -> Option<MonotonicTime> {
        let is_settled = matches!(self.settled, Settled::At(settled) if high_watermark >= settled);
        let confirmed = if planted.has(PlantedBug::CutOffLeaderBelieved) { asked } else { self.confirmed? };
        (is_settled || planted.has(PlantedBug::LowHighWatermarkBelieved)).then(|| asked.min(confirmed))
    }

    /// Why the leader has not settled for a long time.
    pub(crate) fn problem(&self, now: MonotonicTime) -> Option<Problem> {
        let (since, problem) = self.failure.as_deref()?;
        (now.millis_since(*since) >= FAILURE_TIMEOUT_MS).then(|| {
            let cause = "the source's leader does not confirm its high watermark, which holds back the sync point";
            Problem::new(problem.reason, format!("{cause}: {}", problem.message()))
        })
    }
}
