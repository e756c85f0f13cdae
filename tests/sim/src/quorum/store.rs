// SPDX-License-Identifier: Apache-2.0
//! The disk of a broker: plain memory, or the real metadata log on a simulated disk that loses writes.

use std::cell::RefCell;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use odradek_assembly::metadata_node::{QuorumLog, QuorumLogError};
use odradek_disk::{Disk, Outage, SimulatedDisk, read_small_file, write_file_durably};
use odradek_metadata::records::TopicRecord;
use odradek_metadata::{Image, MetadataBatch, MetadataLog, Record};
use odradek_model::{BrokerIncarnation, ControllerEpoch, LogPosition, Offset, Promise};
use odradek_quorum::quorum::{LogBatch, QuorumStorage, StorageError, VoterSet, VoterSets};

use super::memory_storage::{MemoryDisk, MemoryStorage};

const FOLDER: &str = "/data/metadata";

/// The disk, which outlives the processes.
#[derive(Debug)]
pub(super) enum Store {
    Memory(Rc<RefCell<MemoryDisk>>),
    Log(SimulatedDisk),
}

/// The storage of a process, on that disk.
#[derive(Debug)]
pub(super) enum Storage {
    Memory(MemoryStorage),
    Log(Box<LogStorage>),
}

#[derive(Debug)]
pub(super) struct StoreError {
    text: String,
    fatal: bool,
}

impl fmt::Display for StoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl StorageError for StoreError {
    fn is_fatal(&self) -> bool {
        self.fatal
    }
}

impl From<QuorumLogError> for StoreError {
    fn from(error: QuorumLogError) -> Self {
        Self { text: error.to_string(), fatal: error.is_fatal() }
    }
}

fn from_memory<T>(outcome: Result<T, super::memory_storage::Malformed>) -> Result<T, StoreError> {
    outcome.map_err(|error| StoreError { text: error.to_string(), fatal: false })
}

fn empty_disk(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(seed);
    disk.create_dir_all(Path::new(FOLDER)).expect("a folder");
    for parent in ["/", "/data"] {
        disk.sync_dir(Path::new(parent)).expect("synced");
    }
    disk
}

impl Store {
    pub(super) fn memory() -> Self {
        Self::Memory(Rc::default())
    }

    /// A formatted metadata log (coordination.md, "Directory identity").
    pub(super) fn log(seed: u64) -> Self {
        let disk = empty_disk(seed);
        MetadataLog::format(&disk, Path::new(FOLDER)).expect("formats");
        Self::Log(disk)
    }

    /// The empty storage with which a start replaces this one if it is damaged.
    pub(super) fn for_rebuild(&self, seed: u64) -> Self {
        match self {
            Self::Memory(_) => Self::Memory(Rc::new(RefCell::new(MemoryDisk::for_rebuild()))),
            Self::Log(_) => {
                let disk = empty_disk(seed);
                MetadataLog::format_for_rebuild(&disk, Path::new(FOLDER)).expect("formats");
                Self::Log(disk)
            }
        }
    }

    /// A copy of the present content, as a snapshot of the volume has it.
    pub(super) fn copy(&self, seed: u64) -> Self {
        match self {
            Self::Memory(disk) => Self::Memory(Rc::new(RefCell::new(disk.borrow().clone()))),
            Self::Log(disk) => {
                let (copy, folder) = (empty_disk(seed), Path::new(FOLDER));
                for entry in disk.list(folder).expect("listed") {
                    let path = folder.join(entry.name);
                    let bytes = read_small_file(disk, &path, usize::MAX).expect("read").expect("just listed");
                    write_file_durably(&copy, &path, &bytes).expect("written");
                }
                Self::Log(copy)
            }
        }
    }

    pub(super) fn open(&self) -> Storage {
        match self {
            Self::Memory(disk) => Storage::Memory(MemoryStorage::open(disk)),
            Self::Log(disk) => {
                let opened = MetadataLog::open(Arc::new(disk.clone()), Path::new(FOLDER));
                let (log, _, _) = opened.unwrap_or_else(|error| panic!("failed to open the log: {error}"));
                Storage::Log(Box::new(LogStorage::new(log)))
            }
        }
    }

    /// The process or the machine dies. The member must be dropped before.
    pub(super) fn outage(&self, outage: Outage) {
        if let Self::Log(disk) = self {
            disk.restart(outage);
        }
    }

    /// Lets the process die at this call from now on.
    pub(super) fn crash_at(&self, call: u64) {
        if let Self::Log(disk) = self {
            disk.crash_at(Some(call));
        }
    }

    pub(super) fn is_crashed(&self) -> bool {
        matches!(self, Self::Log(disk) if disk.is_crashed())
    }
}

impl Storage {
    /// Applies committed records to the image.
    pub(super) fn committed(&mut self, end: Offset) {
        if let Self::Log(storage) = self {
            storage.apply(end);
        }
    }

    /// Writes a snapshot of the committed records.
    pub(super) fn compact(&mut self, committed: Offset) -> Result<(), StoreError> {
        match self {
            Self::Memory(memory) => memory.compact(committed),
            Self::Log(storage) => storage.log.write_snapshot(&storage.image)?,
        }
        Ok(())
    }

    /// Hashes of the records in this range.
    pub(super) fn numbers(&self, from: Offset, end: Offset) -> Vec<u64> {
        let mut numbers = Vec::new();
        while from + (numbers.len() as Offset) < end {
            let batches = self.read(from + numbers.len() as Offset, 1 << 20).expect("committed records can be read");
            assert!(!batches.is_empty(), "committed records are there");
            for batch in batches {
                match self {
                    Self::Memory(_) => numbers.extend(MemoryStorage::numbers(&batch.bytes)),
                    Self::Log(_) => numbers.extend(records(&batch).iter().map(number)),
                }
            }
        }
        numbers.truncate((end - from) as usize);
        numbers
    }
}

fn records(batch: &LogBatch) -> Vec<Record> {
    let batch = MetadataBatch::parse(batch.bytes.clone()).expect("a batch");
    batch.records().expect("its records")
}

fn number(record: &Record) -> u64 {
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3))
}

/// The real storage of a member, with the image of the committed records.
#[derive(Debug)]
pub(super) struct LogStorage {
    log: QuorumLog,
    image: Image,
}

impl LogStorage {
    fn new(log: MetadataLog) -> Self {
        let log = QuorumLog::new(log).expect("valid files");
        let image = log.committed_image().expect("a snapshot");
        Self { log, image }
    }

    fn apply(&mut self, end: Offset) {
        if self.image.end_offset() < self.log.start().end {
            self.image = self.log.committed_image().expect("a snapshot");
        }
        self.log.apply(&mut self.image, end).expect("committed records apply");
    }
}

impl QuorumStorage for Storage {
    type Records = [u64];
    type Error = StoreError;

    fn position(&self) -> LogPosition {
        match self {
            Self::Memory(memory) => memory.position(),
            Self::Log(storage) => storage.log.position(),
        }
    }

    fn start(&self) -> LogPosition {
        match self {
            Self::Memory(memory) => memory.start(),
            Self::Log(storage) => storage.log.start(),
        }
    }

    fn epoch_end(&self, epoch: ControllerEpoch) -> LogPosition {
        match self {
            Self::Memory(memory) => memory.epoch_end(epoch),
            Self::Log(storage) => storage.log.epoch_end(epoch),
        }
    }

    fn promised(&self) -> &Promise {
        match self {
            Self::Memory(memory) => memory.promised(),
            Self::Log(storage) => storage.log.promised(),
        }
    }

    fn promise(&mut self, epoch: ControllerEpoch, holder: &BrokerIncarnation) -> Result<bool, StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.promise(epoch, holder)),
            Self::Log(storage) => Ok(storage.log.promise(epoch, holder)?),
        }
    }

    fn is_rebuilding(&self) -> bool {
        match self {
            Self::Memory(memory) => memory.is_rebuilding(),
            Self::Log(storage) => storage.log.is_rebuilding(),
        }
    }

    fn complete_rebuild(&mut self) -> Result<(), StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.complete_rebuild()),
            Self::Log(storage) => Ok(storage.log.complete_rebuild()?),
        }
    }

    fn voter_sets(&self) -> &VoterSets {
        match self {
            Self::Memory(memory) => memory.voter_sets(),
            Self::Log(storage) => storage.log.voter_sets(),
        }
    }

    fn store_voter_sets(&mut self, sets: VoterSets) -> Result<(), StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.store_voter_sets(sets)),
            Self::Log(storage) => Ok(storage.log.store_voter_sets(sets)?),
        }
    }

    fn append(&mut self, epoch: ControllerEpoch, records: &[u64]) -> Result<(), StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.append(epoch, records)),
            Self::Log(storage) => {
                let topic = |number: &u64| {
                    let id = Bytes::copy_from_slice(&(u128::from(*number) + 1).to_be_bytes());
                    Record::from(TopicRecord { id, name: format!("topic-{number}"), ..TopicRecord::default() })
                };
                storage.log.append(epoch, &records.iter().map(topic).collect::<Vec<_>>())?;
                Ok(())
            }
        }
    }

    fn append_epoch_record(
        &mut self,
        epoch: ControllerEpoch,
        holder: &BrokerIncarnation,
        excluded_voters: &VoterSet,
    ) -> Result<(), StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.append_epoch_record(epoch, holder, excluded_voters)),
            Self::Log(storage) => Ok(storage.log.append_epoch_record(epoch, holder, excluded_voters)?),
        }
    }

    fn append_batches(&mut self, batches: &[LogBatch]) -> Result<(), StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.append_batches(batches)),
            Self::Log(storage) => Ok(storage.log.append_batches(batches)?),
        }
    }

    fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<LogBatch>, StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.read(from, max_bytes)),
            Self::Log(storage) => Ok(storage.log.read(from, max_bytes)?),
        }
    }

    fn truncate_to(&mut self, end: Offset) -> Result<(), StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.truncate_to(end)),
            Self::Log(storage) => Ok(storage.log.truncate_to(end)?),
        }
    }

    fn snapshot_bytes(&self) -> u64 {
        match self {
            Self::Memory(memory) => memory.snapshot_bytes(),
            Self::Log(storage) => storage.log.snapshot_bytes(),
        }
    }

    fn read_snapshot(&self, at: u64, max_bytes: usize) -> Result<Bytes, StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.read_snapshot(at, max_bytes)),
            Self::Log(storage) => Ok(storage.log.read_snapshot(at, max_bytes)?),
        }
    }

    fn install_snapshot(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        match self {
            Self::Memory(memory) => from_memory(memory.install_snapshot(bytes)),
            Self::Log(storage) => {
                storage.log.install_snapshot(bytes)?;
                storage.image = storage.log.committed_image()?;
                Ok(())
            }
        }
    }
}
