// SPDX-License-Identifier: Apache-2.0
//! The schedule of the scrubber, which repeatedly reads all logs of a broker to find damage before a client runs into
//! it (docs/protocol/replication.md, "The scrubber").
//!
//! This module decides which log is verified next, and when. It must not read the logs itself.

use odradek_model::{MonotonicTime, Offset, TopicIdPartition};

use crate::throttle::Throttle;

/// Bytes that one step may read. Smaller steps would cost a spinning disk more seeks.
const STEP_BYTES: u64 = 1 << 20;
/// A step counts as at least this many bytes, so that the rate also limits the work for empty and tiny logs: 64 steps a
/// second at the default rate.
const MIN_STEP_BYTES: u64 = 16 << 10;
/// Without `log.scrubber.interval.ms`, rounds start as often as this many bytes can be read: every 256 s at the default rate.
const ROUND_BYTES: u64 = 256 << 20;
/// The shortest interval that is derived from the rate.
const MIN_INTERVAL_MS: i64 = 1_000;
/// The first round of a process starts after this time at the latest. Until then the disk belongs to catching up.
const MAX_FIRST_PAUSE_MS: i64 = 30_000;
/// Interval at which the position is stored. A crash repeats this much work, and a shorter round writes nothing.
const STORE_INTERVAL_MS: i64 = 10_000;
/// The shortest wait for the rate, so that an idle broker wakes a few times a second, and not for each tiny log.
const MIN_WAIT_MS: i64 = 250;

/// The current values of the scrubber's settings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScrubberSettings {
    /// `log.scrubber.bytes.per.second`. 0 switches the scrubber off.
    pub bytes_per_second: u64,
    /// `log.scrubber.interval.ms`: the shortest time between the starts of two rounds. `None` derives it from the rate.
    pub interval_ms: Option<i64>,
}

impl ScrubberSettings {
    fn interval_ms(&self) -> i64 {
        let derived = ROUND_BYTES * 1000 / self.bytes_per_second.max(1);
        self.interval_ms.unwrap_or((derived as i64).max(MIN_INTERVAL_MS))
    }
}

/// A place in a round. Logs are visited in the order of their keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ScrubPosition {
    /// The log that is being verified.
    pub key: TopicIdPartition,
    /// The segments below this offset were verified in this round.
    pub offset: Offset,
}

/// What the caller has to do next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScrubStep {
    /// Ask again at this time, or when the settings change. `None` while the scrubber is switched off.
    Wait(Option<MonotonicTime>),
    /// Verify up to `max_bytes` more of the segment at this position, and call [`Scrubber::complete`].
    Verify {
        /// The segment is the one that contains this offset, or the first one of the log.
        position: ScrubPosition,
        /// One batch may exceed it.
        max_bytes: u64,
    },
    /// Store the position for the next start. `None` removes the stored one.
    Store(Option<ScrubPosition>),
    /// A round is complete.
    EndRound,
}

/// The result of [`ScrubStep::Verify`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScrubProgress {
    /// The segment needs further steps.
    Partial,
    /// The segment is verified. The next one starts at this offset.
    Segment(Offset),
    /// The log has no further committed records, is gone, or cannot be read now.
    LogEnd,
}

#[derive(Debug)]
struct Round {
    /// The logs that are still to be verified, the current one last. Bounded by the replicas of the broker.
    logs: Vec<TopicIdPartition>,
    offset: Offset,
    /// Where the current log ended when the round reached it. Without this bound, a busy log would hold the scrubber for ever.
    log_end: Option<Offset>,
    stored_at: MonotonicTime,
}

/// The scrubber of one broker.
#[derive(Debug)]
pub struct Scrubber {
    /// When the last round started, or this scrubber before its first round.
    started_at: MonotonicTime,
    is_first_round: bool,
    /// The position in the file. The first round continues there.
    stored: Option<ScrubPosition>,
    round: Option<Round>,
    throttle: Throttle,
}

impl Scrubber {
    /// A scrubber that continues at the position which an earlier process has stored.
    pub fn new(stored: Option<ScrubPosition>, now: MonotonicTime) -> Self {
        Self { started_at: now, is_first_round: true, stored, round: None, throttle: Throttle::new(1, now) }
    }

    /// The position to store when the broker stops. `None` between rounds.
    pub fn position(&self) -> Option<ScrubPosition> {
        match &self.round {
            Some(round) => round.logs.last().map(|key| ScrubPosition { key: *key, offset: round.offset }),
            None => self.stored.filter(|_| self.is_first_round),
        }
    }

    /// The next step. `logs` lists the logs of the broker in any order, and is called once for each round.
    pub fn next_step(
        &mut self,
        settings: ScrubberSettings,
        now: MonotonicTime,
        logs: impl FnOnce() -> Vec<TopicIdPartition>,
    ) -> ScrubStep {
        if settings.bytes_per_second == 0 {
            return ScrubStep::Wait(None);
        }
        if self.throttle.bytes_per_second() != settings.bytes_per_second {
            self.throttle = Throttle::new(settings.bytes_per_second, now);
        }
        if self.round.is_none() {
            if self.stored.is_some() && !self.is_first_round {
                self.stored = None;
                return ScrubStep::Store(None);
            }
            let longest_ms = if self.is_first_round { MAX_FIRST_PAUSE_MS } else { i64::MAX };
            let due = MonotonicTime(self.started_at.0.saturating_add(settings.interval_ms().min(longest_ms)));
            if now < due {
                return ScrubStep::Wait(Some(due));
            }
            self.start_round(logs(), now);
        }
        let (Some(position), Some(round)) = (self.position(), &mut self.round) else {
            self.round = None;
            return ScrubStep::EndRound;
        };
        if now.millis_since(round.stored_at) >= STORE_INTERVAL_MS && self.stored != Some(position) {
            (round.stored_at, self.stored) = (now, Some(position));
            return ScrubStep::Store(self.stored);
        }
        match self.throttle.wait_until(now) {
            Some(until) => ScrubStep::Wait(Some(until.max(MonotonicTime(now.0 + MIN_WAIT_MS)))),
            None => ScrubStep::Verify { position, max_bytes: STEP_BYTES },
        }
    }

    fn start_round(&mut self, mut logs: Vec<TopicIdPartition>, now: MonotonicTime) {
        logs.retain(|key| self.stored.is_none_or(|stored| *key >= stored.key));
        logs.sort_unstable_by(|one, other| other.cmp(one));
        let offset = self.stored.filter(|stored| logs.last() == Some(&stored.key)).map_or(0, |stored| stored.offset);
        self.round = Some(Round { logs, offset, log_end: None, stored_at: now });
        (self.started_at, self.is_first_round) = (now, false);
    }

    /// Reports the result of [`ScrubStep::Verify`], which has read `bytes` of a log that now ends at `log_end`.
    pub fn complete(&mut self, progress: ScrubProgress, bytes: u64, log_end: Offset, now: MonotonicTime) {
        self.throttle.record(bytes.max(MIN_STEP_BYTES) as usize, now);
        let Some(round) = &mut self.round else { return };
        let log_end = *round.log_end.get_or_insert(log_end);
        match progress {
            ScrubProgress::Partial => {}
            ScrubProgress::Segment(next) if next > round.offset && next < log_end => round.offset = next,
            ScrubProgress::Segment(_) | ScrubProgress::LogEnd => {
                round.logs.pop();
                (round.offset, round.log_end) = (0, None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;
    use uuid::Uuid;

    use super::*;

    const DEFAULT: ScrubberSettings = ScrubberSettings { bytes_per_second: 1 << 20, interval_ms: None };

    fn key(partition: i32) -> TopicIdPartition {
        TopicIdPartition { topic: TopicId(Uuid::from_u128(1)), partition }
    }

    /// Runs one round over two logs with `segments` segments of one step each, which grow as fast as they are read. Returns
    /// the steps other than waits.
    fn run_round(scrubber: &mut Scrubber, now: &mut MonotonicTime, segments: i64) -> Vec<ScrubStep> {
        let mut steps = Vec::new();
        let first_offset = scrubber.position().map_or(0, |position| position.offset);
        loop {
            let step = scrubber.next_step(DEFAULT, *now, || vec![key(1), key(0)]);
            match step {
                ScrubStep::Wait(until) => {
                    *now = until.expect("the scrubber is on");
                    continue;
                }
                ScrubStep::Verify { position, max_bytes } => {
                    let log_end = segments + (position.offset - first_offset).max(0);
                    scrubber.complete(ScrubProgress::Segment(position.offset + 1), max_bytes, log_end, *now);
                }
                ScrubStep::Store(_) => {}
                ScrubStep::EndRound => return steps,
            }
            steps.push(step);
        }
    }

    fn verified(steps: &[ScrubStep]) -> Vec<(i32, Offset)> {
        let place = |step: &ScrubStep| match step {
            ScrubStep::Verify { position, .. } => Some((position.key.partition, position.offset)),
            _ => None,
        };
        steps.iter().filter_map(place).collect()
    }

    #[test]
    fn a_round_keeps_the_rate_and_ends_although_the_logs_grow() {
        let mut now = MonotonicTime(0);
        let steps = run_round(&mut Scrubber::new(None, now), &mut now, 500);
        assert_eq!(verified(&steps).len(), 1000);
        assert!((998_000..1_001_000).contains(&(now.0 - MAX_FIRST_PAUSE_MS)), "{now:?}");
    }

    #[test]
    fn a_restart_continues_at_the_stored_position_and_the_next_round_is_complete() {
        let mut now = MonotonicTime(0);
        let mut scrubber = Scrubber::new(Some(ScrubPosition { key: key(1), offset: 1 }), now);
        assert_eq!(verified(&run_round(&mut scrubber, &mut now, 3)), [(1, 1), (1, 2)]);
        let steps = run_round(&mut scrubber, &mut now, 2);
        assert_eq!(steps[0], ScrubStep::Store(None));
        assert_eq!(verified(&steps), [(0, 0), (0, 1), (1, 0), (1, 1)]);
    }

    #[test]
    fn a_higher_rate_shortens_the_pause_between_rounds() {
        let mut now = MonotonicTime(0);
        let mut scrubber = Scrubber::new(None, now);
        run_round(&mut scrubber, &mut now, 1);
        let mut wait = |settings| scrubber.next_step(settings, now, Vec::new);
        let after = |ms: i64| ScrubStep::Wait(Some(MonotonicTime(MAX_FIRST_PAUSE_MS + ms)));
        assert_eq!(wait(DEFAULT), after(256_000));
        assert_eq!(wait(ScrubberSettings { bytes_per_second: 64 << 20, ..DEFAULT }), after(4_000));
        assert_eq!(wait(ScrubberSettings { interval_ms: Some(7_000), ..DEFAULT }), after(7_000));
        assert_eq!(wait(ScrubberSettings { bytes_per_second: 0, ..DEFAULT }), ScrubStep::Wait(None));
    }
}
