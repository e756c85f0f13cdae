// SPDX-License-Identifier: Apache-2.0
//! Limits the producer state that an authenticated account adds to the partitions which this broker leads.
//!
//! A log remembers each producer id for a day, and a client can invent another id for each batch. Record batches have no
//! field for an account, so the leader counts the producers that it has admitted since its start. State that it has
//! loaded or replicated is not counted: that would make all accounts pay for the producers of one.
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use odradek_model::{Account, AllowanceExceeded, Allowances, MonotonicTime, ProducerId, TopicId, TopicIdPartition};
use parking_lot::Mutex;

/// A partition with fewer producers is not counted, so most appends take no lock. Their state is about a quarter of the 16 KiB
/// that a broker plans for each replica.
pub(crate) const UNCOUNTED_PRODUCERS: usize = 16;
/// 280 bytes in the log (an entry of 208 bytes, its allocation and its place in a map), 100 here, and another 280 because the
/// broker also follows the partitions of other leaders.
const BYTES_PER_PRODUCER: usize = 660;
/// The search for expired producers visits all of them.
const EXPIRY_INTERVAL_MS: i64 = 60_000;

/// The account and the time of the last batch, by partition and producer id.
type TopicProducers = BTreeMap<(i32, ProducerId), (Account, MonotonicTime)>;

#[derive(Debug)]
pub(crate) struct ProducerLimit {
    /// `producer.id.expiration.ms`.
    expiration_ms: i64,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// Bounded by `allowances`, and for exempt producers by the state in the logs.
    topics: BTreeMap<TopicId, TopicProducers>,
    allowances: Allowances<Account>,
    next_expiry: MonotonicTime,
}

impl ProducerLimit {
    pub(crate) fn new(memory_bytes: usize, expiration_ms: i64) -> Self {
        let allowances = Allowances::new(memory_bytes / BYTES_PER_PRODUCER);
        let state = State { topics: BTreeMap::new(), allowances, next_expiry: MonotonicTime(i64::MIN) };
        Self { expiration_ms, state: Mutex::new(state) }
    }

    /// Counts a batch of a producer. A producer that is already counted for this partition is never rejected.
    pub(crate) fn admit(
        &self,
        account: &Account,
        partition: TopicIdPartition,
        producer: ProducerId,
        now: MonotonicTime,
        has_topic: impl Fn(TopicId) -> bool,
    ) -> Result<(), AllowanceExceeded> {
        let State { topics, allowances, next_expiry } = &mut *self.state.lock();
        if now >= *next_expiry {
            *next_expiry = MonotonicTime(now.0.saturating_add(EXPIRY_INTERVAL_MS));
            topics.retain(|topic, producers| {
                let exists = has_topic(*topic);
                producers.retain(|_, (account, last_batch)| {
                    let stays = exists && now.millis_since(*last_batch) < self.expiration_ms;
                    if !stays {
                        allowances.release(account, 1);
                    }
                    stays
                });
                !producers.is_empty()
            });
        }
        match topics.entry(partition.topic).or_default().entry((partition.partition, producer)) {
            Entry::Occupied(mut known) => known.get_mut().1 = now,
            Entry::Vacant(new) => {
                allowances.try_take(account, 1)?;
                new.insert((account.clone(), now));
            }
        }
        Ok(())
    }

    /// Admits a producer that [`Self::admit`] has rejected although the log has its state, for example from another leader.
    /// No account pays for it, because units beyond an allowance would shrink the allowances of the others.
    pub(crate) fn exempt(&self, partition: TopicIdPartition, producer: ProducerId, now: MonotonicTime) {
        let mut state = self.state.lock();
        let producers = state.topics.entry(partition.topic).or_default();
        producers.entry((partition.partition, producer)).or_insert((Account::COMMON, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_producers_of_an_account_at_its_allowance_are_rejected() {
        let limit = ProducerLimit::new(8 * BYTES_PER_PRODUCER, 100_000);
        let partition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
        let admitted = |user: &str, ids: std::ops::Range<i64>, now: i64, exists: bool| {
            let account = Account::user(user);
            ids.filter(|id| limit.admit(&account, partition, *id, MonotonicTime(now), |_| exists).is_ok()).count()
        };
        assert_eq!([admitted("greedy", 0..10, 0, true), admitted("other", 10..20, 0, true)], [4, 2]);
        assert_eq!(admitted("greedy", 3..10, 50_000, true), 1);
        assert_eq!(admitted("greedy", 20..30, 100_000, true), 3, "all producers but one have expired");
        assert_eq!(admitted("greedy", 30..40, 160_000, false), 4, "the topic was deleted");
        (40..50).for_each(|id| limit.exempt(partition, id, MonotonicTime(160_000)));
        assert_eq!([admitted("greedy", 40..60, 160_000, true), admitted("other", 60..70, 160_000, true)], [10, 2]);
    }
}
