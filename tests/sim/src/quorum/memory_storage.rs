// SPDX-License-Identifier: Apache-2.0
//! A member's storage in memory, which outlives the process. Every call is durable, as [`QuorumStorage`] demands.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;

use bytes::Bytes;
use odradek_model::{BrokerIncarnation, ControllerEpoch, LogPosition, Offset, Promise};
use odradek_quorum::quorum::{LogBatch, QuorumStorage, StorageError, VoterSet, VoterSets};

/// A record: its epoch and its value.
type Entry = (ControllerEpoch, u64);

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct MemoryDisk {
    promise: Promise,
    voter_sets: VoterSets,
    /// All records since offset 0; those below `snapshot` are in the snapshot.
    entries: Vec<Entry>,
    snapshot: usize,
    is_rebuilding: bool,
}

impl MemoryDisk {
    /// An empty disk in place of a damaged one.
    pub(super) fn for_rebuild() -> Self {
        Self { is_rebuilding: true, ..Self::default() }
    }
}

/// Bytes that no member has written.
#[derive(Debug)]
pub(super) struct Malformed;

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("malformed bytes")
    }
}

impl StorageError for Malformed {
    fn is_fatal(&self) -> bool {
        false
    }
}

/// Keeps copies of what [`QuorumStorage`] returns by reference.
#[derive(Debug)]
pub(super) struct MemoryStorage {
    disk: Rc<RefCell<MemoryDisk>>,
    promise: Promise,
    voter_sets: VoterSets,
}

impl MemoryStorage {
    pub(super) fn open(disk: &Rc<RefCell<MemoryDisk>>) -> Self {
        let (promise, voter_sets) = (disk.borrow().promise.clone(), disk.borrow().voter_sets.clone());
        Self { disk: Rc::clone(disk), promise, voter_sets }
    }

    /// The values of a batch.
    pub(super) fn numbers(batch: &[u8]) -> Vec<u64> {
        decode(batch).expect("a valid batch").into_iter().map(|(_, number)| number).collect()
    }

    /// Moves the records below the offset into the snapshot.
    pub(super) fn compact(&mut self, end: Offset) {
        let mut disk = self.disk.borrow_mut();
        disk.snapshot = disk.snapshot.max(end as usize);
    }
}

fn encode(entries: &[Entry]) -> Bytes {
    entries.iter().flat_map(|(epoch, value)| [epoch.to_be_bytes(), value.to_be_bytes()].concat()).collect()
}

fn decode(bytes: &[u8]) -> Result<Vec<Entry>, Malformed> {
    let number = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().expect("8 bytes"));
    let (entries, []) = bytes.as_chunks::<16>() else { return Err(Malformed) };
    Ok(entries.iter().map(|entry| (number(&entry[..8]) as i64, number(&entry[8..]))).collect())
}

fn position(entries: &[Entry]) -> LogPosition {
    LogPosition { epoch: entries.last().map_or(0, |(epoch, _)| *epoch), end: entries.len() as i64 }
}

impl QuorumStorage for MemoryStorage {
    type Records = [u64];
    type Error = Malformed;

    fn position(&self) -> LogPosition {
        position(&self.disk.borrow().entries)
    }

    fn start(&self) -> LogPosition {
        let disk = self.disk.borrow();
        position(&disk.entries[..disk.snapshot])
    }

    fn epoch_end(&self, epoch: ControllerEpoch) -> LogPosition {
        let disk = self.disk.borrow();
        let end = disk.entries.partition_point(|(other, _)| *other <= epoch);
        // A snapshot only has the epoch of its last record.
        if end < disk.snapshot { LogPosition::default() } else { position(&disk.entries[..end]) }
    }

    fn promised(&self) -> &Promise {
        &self.promise
    }

    fn promise(&mut self, epoch: ControllerEpoch, holder: &BrokerIncarnation) -> Result<bool, Malformed> {
        let holder = Some(holder.clone());
        if epoch < self.promise.epoch || (epoch == self.promise.epoch && holder != self.promise.holder) {
            return Ok(false);
        }
        self.promise = Promise { epoch, holder };
        self.disk.borrow_mut().promise = self.promise.clone();
        Ok(true)
    }

    fn is_rebuilding(&self) -> bool {
        self.disk.borrow().is_rebuilding
    }

    fn complete_rebuild(&mut self) -> Result<(), Malformed> {
        self.disk.borrow_mut().is_rebuilding = false;
        Ok(())
    }

    fn voter_sets(&self) -> &VoterSets {
        &self.voter_sets
    }

    fn store_voter_sets(&mut self, sets: VoterSets) -> Result<(), Malformed> {
        assert!(sets.pending.len() <= 1, "one change at a time");
        self.disk.borrow_mut().voter_sets = sets.clone();
        self.voter_sets = sets;
        Ok(())
    }

    fn append(&mut self, epoch: ControllerEpoch, records: &[u64]) -> Result<(), Malformed> {
        assert_eq!(epoch, self.promise.epoch, "a controller has promised its epoch to itself");
        assert!(epoch >= self.position().epoch);
        self.disk.borrow_mut().entries.extend(records.iter().map(|record| (epoch, *record)));
        Ok(())
    }

    fn append_epoch_record(
        &mut self,
        epoch: ControllerEpoch,
        holder: &BrokerIncarnation,
        _excluded_voters: &VoterSet,
    ) -> Result<(), Malformed> {
        // The records of two controllers of one epoch would differ.
        let writer = holder.incarnation.bytes().fold(u64::from(holder.broker_id.0 as u32), |hash, byte| {
            hash.wrapping_mul(31).wrapping_add(u64::from(byte))
        });
        self.append(epoch, &[(1 << 63) | ((epoch as u64) << 32) | (writer & 0xffff_ffff)])
    }

    fn append_batches(&mut self, batches: &[LogBatch]) -> Result<(), Malformed> {
        let mut entries = Vec::new();
        for batch in batches {
            entries.extend(decode(&batch.bytes)?);
        }
        self.disk.borrow_mut().entries.extend(entries);
        Ok(())
    }

    fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<LogBatch>, Malformed> {
        let disk = self.disk.borrow();
        assert!(from as usize >= disk.snapshot, "below the log start");
        let mut batches = Vec::new();
        let mut at = from as usize;
        let mut left = max_bytes;
        while let Some((epoch, _)) = disk.entries.get(at) {
            // A batch has up to three records of one epoch.
            let of_epoch = disk.entries[at..].iter().take(3).take_while(|(other, _)| other == epoch).count();
            let bytes = encode(&disk.entries[at..at + of_epoch]);
            if !batches.is_empty() && bytes.len() > left {
                break;
            }
            left = left.saturating_sub(bytes.len());
            let (base_offset, end_offset) = (at as i64, (at + of_epoch) as i64);
            batches.push(LogBatch { epoch: *epoch, base_offset, end_offset, bytes });
            at += of_epoch;
        }
        Ok(batches)
    }

    fn truncate_to(&mut self, end: Offset) -> Result<(), Malformed> {
        let mut disk = self.disk.borrow_mut();
        assert!(end as usize >= disk.snapshot, "snapshots have committed records only");
        disk.entries.truncate(end as usize);
        Ok(())
    }

    fn snapshot_bytes(&self) -> u64 {
        16 * self.disk.borrow().snapshot as u64
    }

    fn read_snapshot(&self, at: u64, max_bytes: usize) -> Result<Bytes, Malformed> {
        let disk = self.disk.borrow();
        let bytes = encode(&disk.entries[..disk.snapshot]);
        let end = bytes.len().min(at as usize + max_bytes);
        Ok(bytes.slice(at as usize..end))
    }

    fn install_snapshot(&mut self, bytes: &[u8]) -> Result<(), Malformed> {
        let entries = decode(bytes)?;
        let mut disk = self.disk.borrow_mut();
        disk.snapshot = entries.len();
        disk.entries = entries;
        Ok(())
    }
}
