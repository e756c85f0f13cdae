// SPDX-License-Identifier: Apache-2.0
//! Reads the batches that a share leader's read plan asks for, and collects them in an offer for that leader. This runs
//! outside the share leader's lock.
//!
//! A ShareFetch asks for a number of records, not bytes, so the log is read in growing steps until the offer is
//! complete. The memory is charged before the read, and each reading thread exceeds its charge by at most one batch.
use std::sync::Arc;

use bytes::Bytes;
use odradek_disk::FileRegion;
use odradek_model::Offset;
use odradek_net::Flow;
use odradek_net::budget::Charge;
use odradek_partition::{Isolation, ReadError};
use odradek_platform::threads::on_blocking_thread;
use odradek_records::{Batches, Compression};
use odradek_share::{Acquired, Demand, Offer, ReadPlan, is_aborted};
use odradek_wire::Records;

use crate::api::fetch::SEND_FROM;
use crate::broker::Broker;
use crate::queues::leader::LedLog;

/// Of one partition for one response: the default of consumers' `max.partition.fetch.bytes`.
pub(super) const MAX_READ_BYTES: usize = 1 << 20;
/// The first step assumes records of this size, and reads at least a page.
const TYPICAL_RECORD_BYTES: usize = 160;
const MIN_STEP_BYTES: usize = 4 << 10;
/// Bounds what is read in vain, and the aborted transactions that each batch is compared with (under 1,000).
const MAX_STEP_BYTES: usize = 128 << 10;
/// Uncompressed batches that a connection's thread may open for one read: at most 5,000 records, 0.2 ms.
const MAX_OPENED_IN_PLACE: usize = 32 << 10;

/// Where a read runs. Each may do what the ones before may.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Thread {
    /// Reads only from the page cache.
    Connection,
    /// May wait for the disk.
    Blocking,
    /// May decompress batches. Clients take turns.
    Request,
}

#[derive(Clone)]
pub(super) struct Read {
    pub(super) log: LedLog,
    pub(super) plan: ReadPlan,
    pub(super) demand: Demand,
    pub(super) max_records: usize,
    pub(super) max_bytes: usize,
    /// Whether the response is empty, so that the first batch may exceed `max_bytes` (KIP-74).
    pub(super) is_first: bool,
}

/// The result of a read.
pub(super) struct Found {
    pub(super) offer: Offer,
    /// The offset after the offered batches.
    pub(super) next_offset: Offset,
    pub(super) read_bytes: usize,
    /// First offset, last offset and bytes of the offered batches.
    batches: Vec<(Offset, Offset, Bytes)>,
    _charge: Charge,
}

impl Read {
    /// # Errors
    /// The outer error names the thread on which the read has to be repeated, for example because it would block. The
    /// inner error means that the log cannot be read.
    pub(super) fn run(&self, broker: &Broker, thread: Thread) -> Result<Result<Found, ReadError>, Thread> {
        let wanted = self.max_bytes.min(MAX_READ_BYTES);
        let charge = broker.limits.reads.charge_available(wanted, wanted.min(SEND_FROM));
        let (mut left, mut opened) = (charge.bytes(), 0);
        let (mut offer, mut batches) = (Offer::new(self.plan, &self.demand), Vec::new());
        let (mut next_offset, mut read_bytes) = (self.plan.from, 0);
        let records = self.max_records.min((self.plan.end - self.plan.from) as usize);
        let mut step = records.saturating_mul(TYPICAL_RECORD_BYTES).clamp(MIN_STEP_BYTES, MAX_STEP_BYTES);
        'steps: while offer.wants_more() && (left > 0 || batches.is_empty()) {
            if thread == Thread::Connection && !self.is_cached(next_offset, step) {
                if batches.is_empty() {
                    return Err(Thread::Blocking);
                }
                break;
            }
            let fetched = match self.log.view.read(next_offset, step.min(left), self.log.isolation, true) {
                Ok(fetched) => fetched,
                Err(error) if batches.is_empty() => return Ok(Err(error)),
                // The next read begins there, and reports it.
                Err(_) => break,
            };
            if fetched.records.is_empty() {
                offer.reach_end();
                break;
            }
            read_bytes += fetched.records.len();
            let aborted = fetched.aborted_transactions.unwrap_or_default();
            let aborted =
                aborted.iter().map(|aborted| (aborted.producer_id, aborted.first_offset, aborted.last_offset));
            for batch in Batches::new(&fetched.records) {
                // The log has parsed the same headers.
                let Ok(batch) = batch else { break 'steps };
                let (header, bytes) = (&batch.header, batch.bytes.len());
                if !offer.wants_more() || (bytes > left && !(self.is_first && batches.is_empty())) {
                    break 'steps;
                }
                if is_aborted(header, aborted.clone()) {
                    offer.skip(header);
                } else if offer.needs_records(header) {
                    opened += bytes;
                    let is_cheap =
                        opened <= MAX_OPENED_IN_PLACE && matches!(header.compression(), Ok(Compression::None));
                    if !is_cheap && thread != Thread::Request {
                        return Err(Thread::Request);
                    }
                    let content = broker.queues.batches.open(self.log.replica.key(), &batch, usize::MAX).ok();
                    offer.add_records(header, content.as_ref().map(|one| (&*one.records, one.cost_bytes.max(bytes))));
                } else {
                    offer.add(header);
                }
                batches.push((header.base_offset, header.last_offset(), fetched.records.slice_ref(batch.bytes)));
                (left, next_offset) = (left.saturating_sub(bytes), header.next_offset());
            }
            step = (step * 2).min(MAX_STEP_BYTES);
        }
        Ok(Ok(Found { offer, next_offset, read_bytes, batches, _charge: charge }))
    }

    /// Whether a step needs no disk. A backlog is usually in the page cache, although it is far from the log end.
    fn is_cached(&self, offset: Offset, step: usize) -> bool {
        let LedLog { view, isolation, .. } = &self.log;
        let located = || {
            [step, MAX_STEP_BYTES, MAX_READ_BYTES]
                .into_iter()
                .find_map(|bytes| view.locate(offset, bytes, *isolation, 1))
        };
        !view.may_block(offset, *isolation) || located().is_some_and(|located| located.file.is_cached(usize::MAX))
    }

    /// Repeats the read on the thread that it needs.
    pub(super) async fn run_elsewhere(
        &self,
        broker: &Arc<Broker>,
        flow: &Flow,
        group: &Arc<str>,
        mut thread: Thread,
    ) -> Result<Found, ReadError> {
        loop {
            let (read, owned) = (self.clone(), Arc::clone(broker));
            let work = move || read.run(&owned, thread);
            let outcome = if thread == Thread::Request {
                broker.limits.threads.run_for_group(flow, group, work).await
            } else {
                broker.metrics.cold_fetches.inc();
                on_blocking_thread(work).await
            };
            match outcome {
                Ok(found) => return found,
                Err(needed) => thread = needed,
            }
        }
    }
}

impl Found {
    /// Splits ascending ranges at the borders of batches, each time that a part has reached `batch_size` offsets.
    pub(super) fn split_at_batches(&self, acquired: Vec<Acquired>, batch_size: i64) -> Vec<Acquired> {
        if batch_size <= 0 || acquired.iter().all(|range| range.last - range.first < batch_size) {
            return acquired;
        }
        let (mut borders, mut parts) = (self.batches.iter().map(|(first, _, _)| *first).peekable(), Vec::new());
        for mut rest in acquired {
            while let Some(border) = borders.next_if(|border| *border <= rest.last) {
                if border - rest.first >= batch_size {
                    parts.push(Acquired { last: border - 1, ..rest });
                    rest.first = border;
                }
            }
            parts.push(rest);
        }
        parts
    }

    /// The batches that have these ascending records. A long run is sent from the file, so that the response needs
    /// little memory however slowly the client receives it, unless `hold_file` returns `None`.
    pub(super) fn records_of(
        &self,
        acquired: &[Acquired],
        log: &LedLog,
        hold_file: impl FnOnce(FileRegion) -> Option<FileRegion>,
    ) -> (Records, Option<FileRegion>) {
        let is_needed = |(first, last, _): &&(Offset, Offset, Bytes)| {
            acquired
                .get(acquired.partition_point(|range| range.last < *first))
                .is_some_and(|range| range.first <= *last)
        };
        let needed: Vec<_> = self.batches.iter().filter(is_needed).collect();
        let bytes = needed.iter().map(|(_, _, bytes)| bytes.len()).sum();
        if let (Some(range), Some((_, last, _))) = (acquired.first(), needed.last())
            && let Some(located) = log.view.locate(range.first, bytes, Isolation::ReadUncommitted, SEND_FROM)
            && (located.file.len(), located.next_offset) == (bytes, last + 1)
            && let Some(file) = hold_file(located.file)
        {
            return (Records::External(bytes), Some(file));
        }
        // A copy, since slices would keep all that was read in memory.
        let parts: Vec<&[u8]> = needed.iter().map(|(_, _, bytes)| &bytes[..]).collect();
        (Bytes::from(parts.concat()).into(), None)
    }
}
