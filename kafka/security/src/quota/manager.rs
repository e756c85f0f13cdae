// SPDX-License-Identifier: Apache-2.0
//! Applies one kind of quota to all clients of a broker (`ClientQuotaManager`).

use std::collections::HashMap;
use std::time::Duration;

use odradek_model::MonotonicTime;

use super::rate::Meter;
use super::{QuotaEntity, QuotaIndex, QuotaKey, QuotaSubject, QuotaWindow, SampledRate, TokenBucket};

/// Maximum number of meters. One takes 500 bytes with the usual names and Kafka's window (24 bytes for each of up to 12
/// samples), so all take 5 MB; at most 30 MB with the longest names. Kafka keeps each for an hour after its last use,
/// without a limit; here unused ones are removed when the limit is reached.
const MAX_METERS: usize = 10_000;

/// One kind of quota, and what the clients have used of it.
#[derive(Debug)]
pub struct ClientQuotaManager<M> {
    key: QuotaKey,
    window: QuotaWindow,
    quotas: QuotaIndex,
    /// By the entity whose clients share the quota.
    meters: HashMap<QuotaEntity, M>,
}

/// Whether something that a client wants fits its quota.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// Yes. The client then has to wait for this number of milliseconds, mostly 0.
    Admitted(i64),
    /// Not yet, but after this number of milliseconds. Nothing was recorded.
    Refused(i64),
}

impl<M: Meter> ClientQuotaManager<M> {
    /// Without quotas.
    pub fn new(key: QuotaKey, window: QuotaWindow) -> Self {
        Self { key, window, quotas: QuotaIndex::default(), meters: HashMap::new() }
    }

    /// The quotas that apply at present.
    pub fn quotas(&self) -> &QuotaIndex {
        &self.quotas
    }

    /// Replaces the quotas. What the clients have used remains.
    pub fn set_quotas(&mut self, quotas: &QuotaIndex) {
        self.quotas = quotas.clone();
        if !quotas.has(self.key) {
            self.meters = HashMap::new();
        }
    }

    #[cfg(test)]
    pub(super) fn meters(&self) -> usize {
        self.meters.len()
    }

    /// The limit for a client and its meter; `None` without a quota.
    fn meter(&mut self, subject: QuotaSubject<'_>, now: MonotonicTime) -> Option<(f64, &mut M)> {
        let (entity, limit) = self.quotas.applicable(self.key, subject)?;
        if self.meters.len() >= MAX_METERS && !self.meters.contains_key(&entity) {
            self.meters.retain(|_, meter| !meter.is_unused(self.window, now));
            // Client ids can be invented. Without this, each new one would cost a search through all meters.
            if self.meters.len() > MAX_METERS / 2 {
                self.meters.clear();
            }
        }
        Some((limit.get(), self.meters.entry(entity).or_default()))
    }
}

impl ClientQuotaManager<SampledRate> {
    /// Records what a client has used. Returns the time for which it has to wait, in milliseconds.
    pub fn record(&mut self, subject: QuotaSubject<'_>, amount: u64, now: MonotonicTime) -> i64 {
        let window = self.window;
        let Some((limit, rate)) = self.meter(subject, now) else { return 0 };
        rate.record(amount as f64, window, now);
        rate.throttle_ms(limit, window, now)
    }

    /// Records time that was spent on a client, for a quota in percent of one thread.
    pub fn record_time(&mut self, subject: QuotaSubject<'_>, time: Duration, now: MonotonicTime) {
        let window = self.window;
        if let Some((_, rate)) = self.meter(subject, now) {
            rate.record(time.as_secs_f64() * 100.0, window, now);
        }
    }

    /// How many milliseconds a client has to wait because of its recorded time; `None` without a quota. The wait lasts at
    /// most one sample, since a stalled thread can make a cheap request look expensive.
    pub fn throttle_for_time(&mut self, subject: QuotaSubject<'_>, now: MonotonicTime) -> Option<i64> {
        let window = self.window;
        let (limit, rate) = self.meter(subject, now)?;
        Some(rate.throttle_ms(limit, window, now).min(window.sample_ms))
    }

    /// Records what a client wants to use if its rate then stays within the quota, or if the client has used nothing
    /// else in the window. Without this exception a consumer could never read a batch that is larger than the quota of
    /// a whole window, as in Kafka.
    pub fn admit(&mut self, subject: QuotaSubject<'_>, amount: u64, now: MonotonicTime) -> Admission {
        let window = self.window;
        let Some((limit, rate)) = self.meter(subject, now) else { return Admission::Admitted(0) };
        let is_first = rate.total(window, now) <= 0.0;
        rate.record(amount as f64, window, now);
        let throttle_ms = rate.throttle_ms(limit, window, now);
        if throttle_ms == 0 || is_first {
            return Admission::Admitted(throttle_ms);
        }
        rate.record(-(amount as f64), window, now);
        Admission::Refused(throttle_ms)
    }

    /// The most that a client can use at once without having to wait (`maxValueInQuotaWindow`); `None` without a quota.
    pub fn largest_amount(&self, subject: QuotaSubject<'_>) -> Option<u64> {
        let (_, limit) = self.quotas.applicable(self.key, subject)?;
        Some((limit.get() * self.window.complete_ms() as f64 / 1000.0) as u64)
    }
}

impl ClientQuotaManager<TokenBucket> {
    /// Records what a client wants to use, unless the client has a debt (`StrictControllerMutationQuota`).
    pub fn admit(&mut self, subject: QuotaSubject<'_>, amount: u64, now: MonotonicTime) -> Admission {
        let window = self.window;
        let Some((limit, bucket)) = self.meter(subject, now) else { return Admission::Admitted(0) };
        let throttle_ms = bucket.throttle_ms(window, now);
        if throttle_ms > 0 {
            return Admission::Refused(throttle_ms);
        }
        bucket.take(amount as f64, limit, now);
        Admission::Admitted(0)
    }

    /// Records what a client uses. Returns the time for which it has to wait, in milliseconds
    /// (`PermissiveControllerMutationQuota`).
    pub fn record(&mut self, subject: QuotaSubject<'_>, amount: u64, now: MonotonicTime) -> i64 {
        let window = self.window;
        let Some((limit, bucket)) = self.meter(subject, now) else { return 0 };
        bucket.take(amount as f64, limit, now);
        bucket.throttle_ms(window, now)
    }
}
