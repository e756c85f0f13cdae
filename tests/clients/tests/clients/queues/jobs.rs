// SPDX-License-Identifier: Apache-2.0
//! The history of each job, and the rules that it must obey. No I/O.

use super::workers::Client;
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;

/// The default of `share.delivery.count.limit`.
pub(crate) const DELIVERY_LIMIT: u32 = 5;

/// The acknowledgement that a job gets from each worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Accept,
    Reject,
    Release,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub(crate) at_ms: i64,
    pub(crate) delivery_count: u32,
    pub(crate) client: Client,
}

/// The events are in no particular order.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) outcome: Outcome,
    /// How long a worker needs for this job.
    pub(crate) work_ms: i64,
    /// The size of the record's value.
    pub(crate) bytes: usize,
    /// `None` if the job must not arrive during the check.
    pub(crate) due_ms: Option<i64>,
    pub(crate) received: Vec<Event>,
    sent: Vec<Event>,
    pub(crate) confirmed: Vec<Event>,
    /// The delivery count of each. A new leader may write a dead letter again.
    pub(crate) dead_letters: Vec<u32>,
    pub(crate) has_wrong_dead_letter: bool,
}

impl Job {
    pub(crate) fn new(outcome: Outcome, due_ms: Option<i64>) -> Self {
        let [received, sent, confirmed] = [const { Vec::new() }; 3];
        Self {
            outcome,
            work_ms: 0,
            bytes: 100,
            due_ms,
            received,
            sent,
            confirmed,
            dead_letters: Vec::new(),
            has_wrong_dead_letter: false,
        }
    }

    /// The value of the record. The blanks make compression worthwhile for the producer.
    pub(crate) fn value(&self) -> Vec<u8> {
        let mut value = format!("{:?} {}", self.outcome, self.work_ms).to_uppercase().into_bytes();
        value.resize(self.bytes, b' ');
        value
    }

    pub(crate) fn is_dead(&self) -> bool {
        !self.dead_letters.is_empty()
    }

    /// An acceptance counts when it is sent, since a kill may take the response.
    pub(crate) fn is_finished(&self) -> bool {
        self.due_ms.is_none() || self.is_dead() || self.outcome == Outcome::Accept && !self.sent.is_empty()
    }

    /// The deliveries that a worker has seen after a confirmed acceptance or rejection, each with that confirmation.
    pub(crate) fn late_deliveries(&self) -> impl Iterator<Item = (&Event, &Event)> {
        let last = self.confirmed.iter().filter(|_| self.outcome != Outcome::Release);
        last.flat_map(|last| self.received.iter().filter(|late| late.at_ms > last.at_ms).map(move |late| (late, last)))
    }

    /// A late delivery may be an older one that has waited in the buffer of a client. But such a delivery has no higher count,
    /// and its acknowledgement fails.
    fn is_repeated(&self) -> bool {
        self.outcome != Outcome::Release && self.confirmed.len() > 1
            || self.late_deliveries().any(|(late, last)| late.delivery_count > last.delivery_count)
    }

    /// Only a confirmed release is known to have begun a back-off.
    fn is_retried_early(&self, backoff_ms: i64) -> bool {
        self.confirmed.iter().filter(|_| self.outcome == Outcome::Release).any(|release| {
            let count = release.delivery_count;
            let sent_ms = self.sent.iter().filter(|sent| sent.delivery_count == count).map(|sent| sent.at_ms).min();
            let due_ms = sent_ms.unwrap_or(release.at_ms) + (backoff_ms << (count - 1));
            self.received.iter().any(|next| next.at_ms > release.at_ms && next.at_ms < due_ms)
                || self.received.iter().any(|next| next.delivery_count > count && next.at_ms < due_ms)
        })
    }

    fn violation(&self, backoff_ms: i64) -> Option<&'static str> {
        let is_early = self.received.iter().any(|event| self.due_ms.is_none_or(|due_ms| event.at_ms < due_ms));
        let has_attempts_left = self.dead_letters.iter().any(|count| *count < DELIVERY_LIMIT);
        let rules = [
            (!self.is_finished(), "neither accepted nor dead"),
            (is_early, "delivered before it was due"),
            (self.is_repeated(), "delivered after a confirmed acknowledgement"),
            (backoff_ms > 0 && self.is_retried_early(backoff_ms), "delivered during its back-off"),
            (self.received.iter().any(|event| event.delivery_count > DELIVERY_LIMIT), "delivered too often"),
            (self.outcome != Outcome::Reject && has_attempts_left, "dead with attempts left"),
            (self.outcome == Outcome::Accept && self.is_dead() && !self.confirmed.is_empty(), "accepted and dead"),
            (self.has_wrong_dead_letter, "dead letter with wrong content or headers"),
        ];
        rules.into_iter().find_map(|(is_broken, rule)| is_broken.then_some(rule))
    }
}

/// Adds a line that a worker has printed. The number of a job is its index.
pub(crate) fn add_event(jobs: &mut [Job], client: Client, line: &str) -> Result<()> {
    let mut words = line.split_whitespace();
    let (name, at_ms) = (words.next(), words.next().context("no time")?.parse()?);
    for word in words {
        let (number, count) = word.split_once(':').context("no delivery count")?;
        let job = jobs.get_mut(number.parse::<usize>()?).context("the job was not written")?;
        let events = match name {
            Some("received") => &mut job.received,
            Some("sent") => &mut job.sent,
            Some("confirmed") => &mut job.confirmed,
            _ => bail!("unknown event"),
        };
        events.push(Event { at_ms, delivery_count: count.parse()?, client });
    }
    Ok(())
}

/// Fails with the number of jobs that break each rule, and the first of them.
pub(crate) fn check(jobs: &[Job], backoff_ms: i64) -> Result<()> {
    let mut broken = BTreeMap::new();
    for (number, job) in jobs.iter().enumerate() {
        if let Some(rule) = job.violation(backoff_ms) {
            broken.entry(rule).or_insert((0, number)).0 += 1;
        }
    }
    let lines: Vec<String> = broken
        .into_iter()
        .map(|(rule, (count, first))| format!("{rule}: {count} jobs, the first is {first}: {:?}", jobs[first]))
        .collect();
    ensure!(lines.is_empty(), "{}", lines.join("\n"));
    Ok(())
}

#[test]
fn each_rule_finds_its_violation() -> Result<()> {
    use Outcome::{Accept, Reject, Release};
    let first = "received 10 0:1,sent 11 0:1,confirmed 12 0:1";
    for (outcome, lines, dead_letters, expected) in [
        (Accept, &[first][..], &[][..], None),
        (Release, &[first, "received 20 0:1"], &[5], Some("delivered during its back-off")),
        (Accept, &[first, "received 200 0:1,sent 201 0:1"], &[], None),
        (Release, &[first, "received 111 0:2"], &[5], None),
        (Accept, &["received 10 0:1"], &[], Some("neither accepted nor dead")),
        (Reject, &[first], &[], Some("neither accepted nor dead")),
        (Accept, &[first, "received 9 0:1"], &[], Some("delivered before it was due")),
        (Accept, &[first, first], &[], Some("delivered after a confirmed acknowledgement")),
        (Reject, &[first, "received 20 0:2"], &[1], Some("delivered after a confirmed acknowledgement")),
        (Release, &[first, "received 110 0:2"], &[5], Some("delivered during its back-off")),
        (Release, &["received 10 0:6"], &[6], Some("delivered too often")),
        (Release, &[first], &[4], Some("dead with attempts left")),
        (Accept, &[first], &[5], Some("accepted and dead")),
    ] {
        let mut jobs = [Job { dead_letters: dead_letters.to_vec(), ..Job::new(outcome, Some(10)) }];
        lines.join(",").split(',').try_for_each(|line| add_event(&mut jobs, Client::Python, line))?;
        assert_eq!(jobs[0].violation(100), expected, "{jobs:?}");
        assert_eq!(check(&jobs, 100).is_ok(), expected.is_none());
    }
    Ok(())
}
