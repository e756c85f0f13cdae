// SPDX-License-Identifier: Apache-2.0
//! Replays the records of the topic into the store, and follows new ones.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use odradek_client::{Consumer, Error, Fetched, Skipped};
use odradek_model::{Account, Offset};
use odradek_registry::Store;
use tokio::time::sleep;

use super::state::{ACCOUNT_HEADER, LEADER_HEADER, Log};
use crate::brokers::Brokers;

/// Pause after an error that the consumer does not retry itself, such as a missing permission.
const ERROR_BACKOFF: Duration = Duration::from_secs(1);

struct Reader {
    log: Arc<Log>,
    consumer: Consumer,
    /// Behind the published store during a second replay.
    store: Store,
    announced_leader: Option<Arc<str>>,
    /// The end of the log when the replay began. Gaps before it are expected.
    replay_end: Offset,
}

pub(super) async fn run(log: Arc<Log>, mut brokers: Brokers) {
    let mut probes = log.probe.subscribe();
    let mut reader: Option<Reader> = None;
    let mut last_error = None;
    while log.loss.get().is_none() {
        let usable = probes.wait_for(|probe| probe.end.is_ok() && log.topic_id.get().is_some());
        let Ok(Ok(end)) = usable.await.map(|probe| probe.end.clone()) else { return };
        let reader = reader.get_or_insert_with(|| Reader::new(Arc::clone(&log), end));
        let error = Box::pin(reader.read(&mut brokers, end)).await.err().map(|error| error.to_string());
        if error.is_some() {
            if error != last_error {
                tracing::warn!(topic = %log.partition.topic, error, "cannot read the topic of the schemas; retrying");
            }
            sleep(ERROR_BACKOFF).await;
            last_error = error;
        }
    }
}

impl Reader {
    fn new(log: Arc<Log>, replay_end: Offset) -> Self {
        let consumer = Consumer::new(BTreeMap::from([(log.partition.clone(), 0)]));
        Self { log, consumer, store: Store::default(), announced_leader: None, replay_end }
    }

    /// Applies one response of the partition's leader. `end` is a recent end of the log.
    async fn read(&mut self, brokers: &mut Brokers, end: Offset) -> Result<(), Error> {
        let batches = self.consumer.next(brokers.client().await?).await?;
        for Skipped { partition, from, to } in self.consumer.take_skipped() {
            if from == 0 && to > 0 && self.log.store.borrow().next_offset() == 0 {
                tracing::warn!(%partition, start_offset = to, "first records of the topic are gone; schemas may be missing");
                self.store.advance_to(to);
            } else if from != to {
                self.log.loss.get_or_init(|| format!("it has lost the records between offsets {from} and {to}"));
                return Ok(());
            }
        }
        for fetched in &batches {
            if self.apply(fetched)? {
                tracing::info!(partition = %fetched.partition, "compaction may have removed unread tombstones; replaying");
                *self = Self::new(Arc::clone(&self.log), end.max(self.store.next_offset()));
                return Ok(());
            }
        }
        self.publish();
        Ok(())
    }

    /// Returns whether offsets are missing behind [`Self::replay_end`].
    fn apply(&mut self, fetched: &Fetched) -> Result<bool, Error> {
        let mut new_records = 0;
        let next = fetched.for_each(|record| {
            let offset = record.offset;
            new_records += i64::from(offset >= self.replay_end);
            // After an error, the same response is read again.
            if offset < self.store.next_offset() {
                return Ok::<_, Error>(ControlFlow::Continue(()));
            }
            let name = record.headers.iter().find(|header| header.key == ACCOUNT_HEADER).and_then(|header| header.value);
            let account = Account::from_name(name.and_then(|name| str::from_utf8(name).ok()));
            let key = record.key.unwrap_or_default();
            if let Err(error) = self.store.apply_for(&account, offset, record.timestamp, key, record.value)
            {
                tracing::warn!(partition = %fetched.partition, offset, %error, "record of the registry is invalid; continuing");
            }
            let url = record.headers.iter().find(|header| header.key == LEADER_HEADER).and_then(|header| header.value);
            if let Some(url) = url.and_then(|url| str::from_utf8(url).ok()) {
                self.announced_leader = Some(url.into());
            }
            Ok(ControlFlow::Continue(()))
        })?;
        self.store.advance_to(next);
        self.consumer.advance(&fetched.partition, next);
        Ok(next - fetched.offset.max(self.replay_end) > new_records)
    }

    fn publish(&self) {
        let next = self.store.next_offset();
        // Before the end, a compacted log lacks each record that a later one has replaced.
        if next >= self.replay_end && next > self.log.store.borrow().next_offset() {
            if *self.log.announced_leader.borrow() != self.announced_leader {
                self.log.announced_leader.send_replace(self.announced_leader.clone());
            }
            self.log.store.send_replace(self.store.clone());
        }
    }
}
