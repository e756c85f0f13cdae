// SPDX-License-Identifier: Apache-2.0
//! Chooses the batches with which a replica continues its log if all replicas have lost their ends (docs/protocol/log.md, "Ends
//! that were cut off").
//!
//! The replicas may have different records at the same offset, since a deposed leader keeps those that it never committed. As in
//! a Raft election, the replica whose last batch has the highest leader epoch holds the committed ones. The other replicas only
//! supply the batches that it lacks. This module must not depend on tasks or connections.
use std::cmp::Reverse;
use std::collections::VecDeque;

use bytes::Bytes;
use odradek_model::{BrokerId, LeaderEpoch, Offset};
use odradek_records::{Batch, Batches};
use odradek_wire::private::ReadReplicaResponse;

/// A read from one replica, which may be the local one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SourceRead {
    pub(crate) source: BrokerId,
    pub(crate) offset: Offset,
    /// The latest leader epoch of the source.
    latest_epoch: LeaderEpoch,
}

/// What the answer of one source means for the sources with a lower latest epoch.
#[derive(Debug)]
struct Limit {
    latest_epoch: LeaderEpoch,
    /// Their batches must begin below this offset, at which this source has to be asked again.
    end: Offset,
    /// Their batch at the log end must have at least this leader epoch.
    min_epoch: LeaderEpoch,
}

/// The reads of one attempt to continue a log, at most two for each replica.
#[derive(Debug)]
pub(crate) struct Extension {
    log_end: Offset,
    reads: VecDeque<SourceRead>,
    limits: Vec<Limit>,
}

impl Extension {
    /// `sources` lists the replicas with their latest leader epochs.
    pub(crate) fn new(log_end: Offset, mut sources: Vec<(BrokerId, LeaderEpoch)>) -> Self {
        sources.sort_by_key(|(_, latest_epoch)| Reverse(*latest_epoch));
        let mut reads = VecDeque::new();
        for (source, latest_epoch) in sources {
            // A batch of a later leader epoch is accepted only together with its predecessor.
            reads.extend([log_end, log_end - 1].map(|offset| SourceRead { source, offset, latest_epoch }));
        }
        Self { log_end, reads, limits: Vec::new() }
    }

    /// The next read, to be made if the earlier ones have not continued the log.
    pub(crate) fn next_read(&mut self) -> Option<SourceRead> {
        self.reads.pop_front()
    }

    /// Notes that a source has not answered. It may have the next batch, so only sources that are as recent remain.
    pub(crate) fn fail(&mut self, read: SourceRead) {
        self.reads.retain(|later| later.source != read.source && later.latest_epoch >= read.latest_epoch);
    }

    /// The batches of a response that may be offered to the log.
    pub(crate) fn usable_batches(&mut self, read: SourceRead, response: &ReadReplicaResponse) -> Bytes {
        let (log_end, records) = (self.log_end, &response.records);
        if read.offset == log_end {
            let resumes_at = if records.is_empty() { response.next_offset } else { 0 };
            // No checksum covers the epoch, and one above the source's latest epoch is corrupt.
            let offered = Batch::parse(records).map_or(-1, |batch| batch.header.partition_leader_epoch);
            let min_epoch = if offered <= read.latest_epoch { offered } else { -1 };
            self.limits.push(Limit { latest_epoch: read.latest_epoch, end: resumes_at.max(log_end + 1), min_epoch });
        }
        let mut usable = 0;
        for Batch { header, bytes } in Batches::new(records).map_while(Result::ok) {
            let is_superseded = |limit: &Limit| {
                let is_at_end = (header.base_offset..header.next_offset()).contains(&log_end);
                header.base_offset >= limit.end || (is_at_end && header.partition_leader_epoch < limit.min_epoch)
            };
            if self.limits.iter().any(|limit| limit.latest_epoch > read.latest_epoch && is_superseded(limit)) {
                break;
            }
            usable += bytes.len();
        }
        records.slice(..usable)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use odradek_disk::{Disk, SimulatedDisk, read_small_file, write_file_durably};
    use odradek_log::{Log, LogOptions, LogSettings};
    use odradek_records::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::repair_steps::{LATEST_EPOCH_OFFSET, answer_read};

    const NOW_MS: i64 = 1_700_000_000_000;

    fn open(disk: &SimulatedDisk) -> Log {
        let options = LogOptions {
            dir: "/orders-0".into(),
            topic_id: "AAAAAAAAAAAAAAAAAAAAAQ".parse().expect("an id"),
            settings: LogSettings::default(),
            had_clean_shutdown: false,
            recovery_point: 0,
            log_start_offset: 0,
            expected: None,
            reserve: None,
        };
        Log::open(Arc::new(disk.clone()), Arc::default(), options, NOW_MS, &mut |_| {}).expect("opened").0
    }

    /// A log with one batch for each of these leader epochs. All batches have the same size.
    fn log_with(disk: &SimulatedDisk, epochs: &[LeaderEpoch]) -> Log {
        let mut log = open(disk);
        for epoch in epochs {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(NOW_MS, None, Some(b"value"), &[]);
            log.append(batch.build_validated(), *epoch, NOW_MS).expect("appended");
        }
        log
    }

    /// An empty log whose batches and epochs are in cut files. The batch at the offset `damaged` has a wrong checksum.
    fn cut_log(epochs: &[LeaderEpoch], damaged: u64) -> Log {
        let (disk, cut) = (SimulatedDisk::new(1), Path::new("/orders-0/00000000000000000000.log.cut"));
        let batch_bytes = log_with(&disk, epochs).reader().size_bytes() / epochs.len() as u64;
        disk.rename(&cut.with_extension(""), cut).expect("renamed");
        let checkpoint = cut.with_file_name("leader-epoch-checkpoint");
        let text = read_small_file(&disk, &checkpoint, 1 << 10).expect("readable").expect("it exists");
        write_file_durably(&disk, &checkpoint.with_extension("cut"), &text).expect("written");
        disk.corrupt(cut, (damaged + 1) * batch_bytes - 2, 1);
        open(&disk)
    }

    /// Makes one attempt, and returns whether the log has grown.
    fn extend(log: &mut Log, sources: &[Log]) -> bool {
        let answer = |source: &Log, offset| answer_read(Some((source.reader(), source.state().epochs)), offset, false);
        let latest = |id: i32| (BrokerId(id), answer(&sources[id as usize], LATEST_EPOCH_OFFSET).leader_epoch);
        let mut extension = Extension::new(log.log_end_offset(), vec![latest(0), latest(1)]);
        while let Some(read) = extension.next_read() {
            let records = extension.usable_batches(read, &answer(&sources[read.source.0 as usize], read.offset));
            if log.extend_cut_end(&records, 2, NOW_MS).expect("writable") {
                return true;
            }
        }
        false
    }

    #[test]
    fn a_log_that_has_reached_the_end_of_a_leader_epoch_continues_from_its_own_cut_file() {
        let mut sources = [cut_log(&[0, 0, 0, 1, 1], 0), log_with(&SimulatedDisk::new(2), &[0, 0, 0])];
        let first_epoch = sources[1].reader().read_verified(0, 1 << 20).expect("readable").bytes;
        assert!(sources[0].extend_cut_end(&first_epoch, 2, NOW_MS).expect("writable"));
        let mut log = log_with(&SimulatedDisk::new(3), &[0, 0, 0]);
        assert!(extend(&mut log, &sources));
        assert_eq!(log.log_end_offset(), 5);
    }

    #[test]
    fn a_deposed_leader_supplies_only_the_batches_that_the_latest_replica_lacks() {
        let cases: [(&[LeaderEpoch], &[LeaderEpoch], u64, Offset); 3] = [
            (&[0, 0, 0, 0, 0, 0], &[0, 0, 0, 1, 1], 1, 5),
            // The leader of epoch 2 has committed a batch of epoch 0 in place of a batch of epoch 1.
            (&[0, 0, 0, 1, 1, 1], &[0, 0, 0, 0, 2], 1, 5),
            // No source proves that the first batch of epoch 1 continues the log, but it rules out the deposed leader's batch.
            (&[0, 0, 0, 0, 0, 0], &[0, 0, 0, 1, 1], 2, 3),
        ];
        for (deposed, latest, damaged, end) in cases {
            let sources = [cut_log(deposed, 0), cut_log(latest, damaged)];
            let mut log = log_with(&SimulatedDisk::new(2), &[0]);
            assert!((0..10).any(|_| !extend(&mut log, &sources)), "the log grows without an end");
            let epochs = log.state().epochs;
            let found: Vec<_> = (0..log.log_end_offset()).filter_map(|offset| epochs.epoch_at(offset)).collect();
            assert_eq!(found, latest[..end as usize], "{deposed:?} and {latest:?}, damaged at {damaged}");
        }
    }
}
