// SPDX-License-Identifier: Apache-2.0
//! The limits that protect a broker and its collector from pushes. Each account has an allowance of each of them
//! (docs/decisions/0033).

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use odradek_model::{Account, Allowances, MonotonicTime};

use crate::otlp::Sender;
use crate::report::Report;
use crate::session::TelemetryError;

/// Decompressed bytes a second. Half of it is enough for 10,000 clients that each push 8 KiB every 30 s.
const MAX_BYTES_PER_SECOND: usize = 8 << 20;
/// Added for each request, which is matched against the subscriptions. So a broker handles at most 2,048 a second.
const REQUEST_BYTES: usize = 4 << 10;
/// Half of it is enough for 2,000 clients with 50 series each. The hashes take about 4 MB.
const MAX_SERIES: usize = 200_000;
/// Twice the longest interval, so that each client pushes in each period.
const SERIES_PERIOD_MS: i64 = 600_000;
/// What clients may push in a second, which is the pause between two exports.
const MAX_QUEUE_BYTES: usize = MAX_BYTES_PER_SECOND;
/// A batch takes no further reports beyond this size. The OpenTelemetry Collector accepts 20 MiB by default.
const FULL_BATCH_BYTES: usize = 1 << 20;

/// Limits the work that pushes and requests for subscriptions cause.
#[derive(Debug)]
pub struct RateLimit {
    second: i64,
    bytes: Allowances<Account>,
}

impl Default for RateLimit {
    fn default() -> Self {
        Self { second: 0, bytes: Allowances::new(MAX_BYTES_PER_SECOND) }
    }
}

impl RateLimit {
    /// Charges one request to an account.
    ///
    /// # Errors
    /// Fails if the account has used up its allowance of this second.
    pub fn admit(&mut self, account: &Account, now: MonotonicTime) -> Result<(), TelemetryError> {
        if now.0 / 1000 > self.second {
            *self = Self { second: now.0 / 1000, ..Self::default() };
        }
        self.bytes.try_take(account, REQUEST_BYTES).map_err(|_| TelemetryError::Throttled)
    }

    /// Charges the size of a payload, which is known only after its decompression. A payload that exceeds the account's
    /// allowance takes nothing from the other accounts.
    pub fn charge(&mut self, account: &Account, bytes: usize) {
        let bytes = bytes.min(self.bytes.available_to(account));
        self.bytes.add(account, bytes);
    }
}

/// Limits the distinct series that are forwarded in each period, since each of them costs a database memory for hours.
#[derive(Debug)]
pub struct SeriesLimit {
    period: i64,
    hashes: BTreeSet<u64>,
    allowances: Allowances<Account>,
}

impl Default for SeriesLimit {
    fn default() -> Self {
        Self { period: 0, hashes: BTreeSet::new(), allowances: Allowances::new(MAX_SERIES) }
    }
}

impl SeriesLimit {
    /// Removes the points that would begin a new series beyond the account's allowance.
    pub fn apply(&mut self, report: &mut Report, account: &Account, sender: &Sender, now: MonotonicTime) {
        if now.0 / SERIES_PERIOD_MS > self.period {
            *self = Self { period: now.0 / SERIES_PERIOD_MS, ..Self::default() };
        }
        let mut of_sender = DefaultHasher::new();
        // The port is not forwarded, so a client that connects again continues its series.
        let client = &sender.client;
        (&sender.principal, &client.instance_id, &client.client_id, &client.address).hash(&mut of_sender);
        (&client.software_name, &client.software_version, &report.attributes).hash(&mut of_sender);
        report.metrics.retain(|name, metric| {
            metric.points.retain(|labels, _| {
                let mut hasher = of_sender.clone();
                (name, labels).hash(&mut hasher);
                let hash = hasher.finish();
                self.hashes.contains(&hash)
                    || (self.allowances.try_take(account, 1).is_ok() && self.hashes.insert(hash))
            });
            !metric.points.is_empty()
        });
    }
}

/// The body of one request to the collector.
#[derive(Debug)]
pub struct ExportBatch {
    pub body: Vec<u8>,
    pub points: usize,
}

/// The encoded reports that wait for the collector.
#[derive(Debug)]
pub struct ExportQueue {
    /// A collector may reject a whole request for one point, so accounts never share a batch.
    batches: BTreeMap<Account, Vec<ExportBatch>>,
    bytes: Allowances<Account>,
}

impl Default for ExportQueue {
    fn default() -> Self {
        Self { batches: BTreeMap::new(), bytes: Allowances::new(MAX_QUEUE_BYTES) }
    }
}

impl ExportQueue {
    /// Adds a report. Returns false, and drops the report, if the account's allowance of the queue is full.
    pub fn offer(&mut self, account: &Account, report: ExportBatch) -> bool {
        if self.bytes.try_take(account, report.body.len()).is_err() {
            return false;
        }
        let batches = self.batches.entry(account.clone()).or_default();
        match batches.last_mut() {
            Some(last) if last.body.len() + report.body.len() <= FULL_BATCH_BYTES => {
                last.body.extend_from_slice(&report.body);
                last.points += report.points;
            }
            _ => batches.push(report),
        }
        true
    }

    /// Empties the queue. The batches of each account keep their order.
    pub fn take_all(&mut self) -> Vec<ExportBatch> {
        std::mem::take(self).batches.into_values().flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::{gauge, parse};

    #[test]
    fn one_account_leaves_a_part_of_the_rate_and_of_the_queue() {
        let (eve, bob, mut rate) = (Account::user("eve"), Account::user("bob"), RateLimit::default());
        rate.charge(&eve, 10 * MAX_BYTES_PER_SECOND);
        let attempts = [(&eve, 999), (&bob, 999), (&eve, 1000)];
        assert_eq!(attempts.map(|(account, now)| rate.admit(account, MonotonicTime(now)).is_ok()), [false, true, true]);

        let mut queue = ExportQueue::default();
        let report = || ExportBatch { body: vec![0; FULL_BATCH_BYTES / 2], points: 1 };
        assert_eq!((0..20).filter(|_| queue.offer(&eve, report())).count(), 8);
        assert!(queue.offer(&bob, report()));
        assert_eq!(queue.take_all().iter().map(|batch| batch.points).collect::<Vec<_>>(), [1, 2, 2, 2, 2]);
        assert!(queue.offer(&eve, report()));
    }

    #[test]
    fn known_series_continue_when_an_account_gets_no_new_ones() {
        let mut limit = SeriesLimit { allowances: Allowances::new(4), ..SeriesLimit::default() };
        let mut kept = |user: &str, topics: &[&str], now: i64| {
            let payload: Vec<u8> = topics.iter().flat_map(|topic| gauge("a", &[("topic", *topic)], 1.0)).collect();
            let mut report = parse(&payload, "*").unwrap();
            let mut sender = Sender { principal: user.to_owned(), ..Sender::default() };
            // Each push arrives on a new connection.
            sender.client.port = now.to_string();
            limit.apply(&mut report, &Account::user(user), &sender, MonotonicTime(now));
            report.points()
        };
        assert_eq!([kept("eve", &["a", "b", "c"], 0), kept("eve", &["a", "d"], 1), kept("bob", &["x"], 2)], [2, 1, 1]);
        assert_eq!(kept("eve", &["c", "d"], SERIES_PERIOD_MS), 2);
    }
}
