// SPDX-License-Identifier: Apache-2.0
//! Reads the batches that a share leader's read plan asks for, and collects them in an offer for that leader. This runs
//! outside the share leader's lock.
//!
//! A ShareFetch asks for a number of records, not bytes, so the log is read in growing steps until the offer is
//! complete. The memory is charged before the read, and each reading thread exceeds its charge by at most one batch.
use std::sync::Arc;

use bytes::Bytes;
use odradek_disk::FileRegion;
use odradek_log::{AbortedTransaction, DiskAccess};
use odradek_model::Offset;
use odradek_net::budget::Charge;
use odradek_partition::{Isolation, ReadError};
use odradek_records::{Batch, Batches, Compression};
use odradek_share::{Acquired, Demand, Offer, ReadPlan, is_aborted};
use odradek_tiering_tasks::reads::ReadPattern;
use odradek_wire::{ErrorCode, Records};

use crate::api::fetch::SEND_FROM;
use crate::broker::Broker;
use crate::error_table::{read_code, remote_code};
use crate::fetch_limits::FetchAccount;
use crate::planted::PlantedBug;
use crate::queues::leader::LedLog;
use crate::tiered_reader::{ReadRequest, TieredRead, TieredReader};

/// Of one partition for one response: the default of consumers' `max.partition.fetch.bytes`.
pub(super) const MAX_READ_BYTES: usize = 1 << 20;
/// The first step assumes records of this size, and reads at least a page.
const TYPICAL_RECORD_BYTES: usize = 160;
const MIN_STEP_BYTES: usize = 4 << 10;
/// Bounds what is read in vain, and the aborted transactions that each batch is compared with (under 1,000).
const MAX_STEP_BYTES: usize = 128 << 10;
/// Uncompressed batches that a connection's thread may open for one read: at most 5,000 records, 0.2 ms.
const MAX_OPENED_IN_PLACE: usize = 32 << 10;

/// Where a read runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Thread {
    /// Reads only from the page cache.
    Connection,
    /// May wait for the disk.
    Blocking,
    /// May decompress batches. Clients take turns, so the read ends at the first records that are not cached.
    Request,
}

#[derive(Clone)]
pub(super) struct Read {
    pub(super) log: LedLog,
    pub(super) reader: TieredReader,
    pub(super) plan: ReadPlan,
    pub(super) demand: Demand,
    pub(super) max_records: usize,
    pub(super) max_bytes: usize,
    /// Whether the response is empty, so that the first batch may exceed `max_bytes` (KIP-74).
    pub(super) is_first: bool,
}

/// Why a read has made no progress. The jobs of its plan remain as they are.
pub(super) enum ReadFailure {
    /// Tiered storage has not loaded the records yet, or a repair may still bring some.
    Pending,
    /// The records are in a damaged part of the log, or in a missing or damaged object.
    Unreadable(ErrorCode),
    /// The log start has risen meanwhile, and the next plan follows it.
    Deleted,
    Log(ReadError),
}

/// The result of one step of a read.
enum Step {
    /// `aborted` lists the transactions that the group must not receive.
    Batches { records: Bytes, aborted: Vec<AbortedTransaction>, is_remote: bool },
    /// There is no batch below this offset.
    Gap(Offset),
    /// There is no further batch below the end of the plan.
    End,
}

/// The result of a read.
pub(super) struct Found {
    pub(super) offer: Offer,
    /// The offset after the offered batches.
    pub(super) next_offset: Offset,
    pub(super) read_bytes: usize,
    /// Whether any batch came from tiered storage.
    pub(super) has_remote: bool,
    /// First offset, last offset and bytes of the offered batches.
    batches: Vec<(Offset, Offset, Bytes)>,
    _charge: Charge,
}

impl Read {
    /// # Errors
    /// The outer error names the thread on which the read has to be repeated, for example because it would block. The
    /// inner error means that the first record cannot be read.
    pub(super) fn run(&self, broker: &Broker, thread: Thread) -> Result<Result<Found, ReadFailure>, Thread> {
        let wanted = self.max_bytes.min(MAX_READ_BYTES);
        let charge = broker.limits.reads.charge_available(wanted, wanted.min(SEND_FROM));
        let (mut left, mut opened) = (charge.bytes(), 0);
        let (mut offer, mut batches) = (Offer::new(self.plan, &self.demand), Vec::new());
        let (mut next_offset, mut read_bytes, mut remote_bytes) = (self.plan.from, 0, 0);
        let records = self.max_records.min((self.plan.end - self.plan.from) as usize);
        let mut step = records.saturating_mul(TYPICAL_RECORD_BYTES).clamp(MIN_STEP_BYTES, MAX_STEP_BYTES);
        'steps: while offer.wants_more() && (left > 0 || batches.is_empty()) {
            // Before a read moves to a request thread, another thread has brought its first batch into the page cache. Not
            // every system can confirm that, and the read would then move back and forth for ever.
            let may_block = thread == Thread::Blocking || (thread == Thread::Request && batches.is_empty());
            let access = if may_block { DiskAccess::MayBlock } else { DiskAccess::CachedOnly };
            let (fetched, aborted, is_remote) = match self.read_step(broker, next_offset, step.min(left), access) {
                Ok(Step::Batches { records, aborted, is_remote }) => (records, aborted, is_remote),
                Ok(Step::Gap(end)) => {
                    offer.skip_gap(end);
                    next_offset = end;
                    continue;
                }
                Ok(Step::End) => {
                    offer.reach_end();
                    break;
                }
                Err(ReadFailure::Log(ReadError::Log(odradek_log::ReadError::NotCached))) if batches.is_empty() => {
                    return Err(Thread::Blocking);
                }
                Err(failure) if next_offset == self.plan.from => return Ok(Err(failure)),
                // The next read begins there, and reports it.
                Err(_) => break,
            };
            read_bytes += fetched.len();
            if is_remote {
                remote_bytes += fetched.len();
            }
            let aborted =
                aborted.iter().map(|aborted| (aborted.producer_id, aborted.first_offset, aborted.last_offset));
            for batch in Batches::new(&fetched) {
                // The log has parsed the same headers.
                let Ok(batch) = batch else { break 'steps };
                let (header, bytes) = (&batch.header, batch.bytes.len());
                if !offer.wants_more() || (bytes > left && !(self.is_first && batches.is_empty())) {
                    break 'steps;
                }
                // Tiered storage verifies the batches that it loads.
                if !is_remote && !self.verify(broker, &batch) {
                    if next_offset == self.plan.from {
                        return Ok(Err(ReadFailure::Unreadable(ErrorCode::KafkaStorageError)));
                    }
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
                batches.push((header.base_offset, header.last_offset(), fetched.slice_ref(batch.bytes)));
                (left, next_offset) = (left.saturating_sub(bytes), header.next_offset());
            }
            step = (step * 2).min(MAX_STEP_BYTES);
        }
        offer.charge_remote_bytes(remote_bytes);
        Ok(Ok(Found { offer, next_offset, read_bytes, has_remote: remote_bytes > 0, batches, _charge: charge }))
    }

    /// Whether the checksum of a local batch is right. If not, this asks for a repair. Even the header decides which jobs are
    /// finished or delayed, so nothing of a corrupt batch may be used.
    fn verify(&self, broker: &Broker, batch: &Batch<'_>) -> bool {
        if broker.queues.planted.has(PlantedBug::JobChecksumsIgnored) {
            return true;
        }
        batch.verify().inspect_err(|_| self.log.replica.suspect_segment(batch.header.base_offset)).is_ok()
    }

    fn read_step(
        &self,
        broker: &Broker,
        offset: Offset,
        max_bytes: usize,
        access: DiskAccess,
    ) -> Result<Step, ReadFailure> {
        let (key, isolation) = (self.log.replica.key(), self.log.isolation);
        let pattern = if self.plan.is_backlog { ReadPattern::Sequential } else { ReadPattern::SingleBlock };
        let request = ReadRequest { key, offset, max_bytes, isolation, first_batch_always: true, pattern };
        match self.reader.read_with(&self.log.view, request, access) {
            Ok(TieredRead::Local(fetched)) if fetched.records.is_empty() => {
                // A read also ends where a damaged range begins.
                if self.log.replica.has_damaged_range() { Err(ReadFailure::Pending) } else { Ok(Step::End) }
            }
            Ok(TieredRead::Local(fetched)) => {
                let aborted = fetched.aborted_transactions.unwrap_or_default();
                Ok(Step::Batches { records: fetched.records, aborted, is_remote: false })
            }
            Ok(TieredRead::Remote(batches)) => {
                let aborted = if isolation == Isolation::ReadCommitted { batches.aborted } else { Vec::new() };
                Ok(Step::Batches { records: batches.records, aborted, is_remote: true })
            }
            Ok(TieredRead::Gap { next_offset }) => Ok(Step::Gap(next_offset)),
            Ok(TieredRead::Pending) if broker.queues.planted.has(PlantedBug::PendingTakenForEmpty) => Ok(Step::End),
            Ok(TieredRead::Pending) => Err(ReadFailure::Pending),
            Ok(TieredRead::Unreadable(error)) => Err(ReadFailure::Unreadable(remote_code(&error))),
            Err(
                error
                @ ReadError::Log(odradek_log::ReadError::CorruptBatch { .. } | odradek_log::ReadError::Damaged(_)),
            ) => Err(ReadFailure::Unreadable(read_code(&error))),
            Ok(TieredRead::Deleted) | Err(ReadError::Log(odradek_log::ReadError::OffsetOutOfRange { .. })) => {
                Err(ReadFailure::Deleted)
            }
            Err(error) => Err(ReadFailure::Log(error)),
        }
    }

    /// The next offset after the start of the plan from which records may be local. Above the local start, a damaged or
    /// compacted part of the log is still read from the bucket, but nothing is from the tiered end on.
    pub(super) fn next_local_offset(&self) -> Option<Offset> {
        let borders = [self.log.view.local_start().0, self.log.view.tiered()?.tiered_end()];
        borders.into_iter().find(|border| *border > self.plan.from)
    }

    /// Repeats the read on the thread that it needs.
    pub(super) async fn run_elsewhere(
        &self,
        broker: &Arc<Broker>,
        account: &FetchAccount,
        group: &Arc<str>,
        mut thread: Thread,
    ) -> Result<Found, ReadFailure> {
        loop {
            let (read, owned) = (self.clone(), Arc::clone(broker));
            let work = move || read.run(&owned, thread);
            let outcome = if thread == Thread::Request {
                broker.limits.threads.run_for_group(&account.flow, group, work).await
            } else {
                broker.metrics.cold_fetches.inc();
                broker.limits.fetches.read_from_disk(account, work).await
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
