// SPDX-License-Identifier: Apache-2.0
//! Random histories of a reader beside all changes of a log: appends, rolls, deletions, retention, compaction, truncations,
//! and a new topic with the same name. Either may be interrupted before each file operation. Each read must come from
//! the state of the log in which its view was taken, or fail with the error that names the change.
//!
//! `ODRADEK_READER_HISTORIES` is the number of histories.

#![expect(clippy::print_stdout, reason = "figures of the runs")]

mod interleaving;
mod model;
mod writer;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use odradek_disk::SimulatedDisk;
use odradek_log::{AbortedTransaction, FileRegion, LogReader, ReadError as LogReadError};
use odradek_model::Offset;
use odradek_partition::{
    Isolation, LeadershipError, ListOffsetsError, OffsetSpec, Partition, PartitionView, ReadError,
};

use self::interleaving::{Interleaved, Random, Scheduler};
use self::model::Model;
use self::writer::{Shared, TIME_SPAN_MS, Writer, lock};
use crate::harness::NOW;

const HISTORIES: u64 = 200;
const CHANGES: usize = 60;

/// How a read has ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Outcome {
    Read,
    ReadWithAborted,
    Sent,
    SentDespiteDisruption,
    NotLocated,
    Revoked,
    Found,
    Deleted,
    Outdated,
}

/// A view, and what was true when it was taken.
struct Reading<'a> {
    shared: &'a Mutex<Shared>,
    view: PartitionView,
    log: LogReader,
    model: Model,
    disruptions: u64,
    isolation: Isolation,
}

impl Reading<'_> {
    fn is_disrupted(&self) -> bool {
        self.disruptions % 2 == 1 || lock(self.shared).disruptions != self.disruptions
    }

    fn visible(&self) -> Range<Offset> {
        self.view.log_start_offset()..self.view.visible_end(self.isolation)
    }

    fn read_at_random(&self, random: &mut Random) -> Result<Outcome, String> {
        let visible = self.visible();
        let from = visible.start + random.below(visible.end - visible.start);
        let max_bytes = random.pick(&[1, 400, 5_000]);
        match random.below(8) {
            0..3 => self.fetch(from, max_bytes),
            3..5 => self.send_to_consumer(from, max_bytes),
            5 => self.send_to_follower(from, max_bytes),
            6 => self.search(OffsetSpec::MaxTimestamp),
            _ => self.search(OffsetSpec::AtTime(NOW + random.below(TIME_SPAN_MS))),
        }
    }

    fn fetch(&self, from: Offset, max_bytes: usize) -> Result<Outcome, String> {
        match self.view.read_local(from, max_bytes, self.isolation, true) {
            // A later compaction may have removed all that the view has left.
            Ok(fetched) if fetched.next_offset <= from => {
                self.model.check_batches(&[], from..self.visible().end).map(|_| Outcome::Read)
            }
            Ok(fetched) => {
                let aborted = fetched.aborted_transactions.as_deref();
                self.check_response(&fetched.records, from..fetched.next_offset, aborted)?;
                Ok(if aborted.is_none_or(<[_]>::is_empty) { Outcome::Read } else { Outcome::ReadWithAborted })
            }
            Err(ReadError::Log(LogReadError::Outdated)) if self.is_disrupted() => Ok(Outcome::Outdated),
            Err(ReadError::Log(LogReadError::OffsetOutOfRange { .. })) if from < self.log.local_start().0 => {
                Ok(Outcome::Deleted)
            }
            Err(error) => Err(format!("a read at {from} failed: {error}")),
        }
    }

    fn check_response(
        &self,
        bytes: &[u8],
        range: Range<Offset>,
        aborted: Option<&[AbortedTransaction]>,
    ) -> Result<(), String> {
        if range.end > self.visible().end || aborted.is_some() != (self.isolation == Isolation::ReadCommitted) {
            return Err(format!("a read of {range:?} does not fit {:?} up to {}", self.isolation, self.visible().end));
        }
        let offsets = self.model.check_batches(bytes, range)?;
        aborted.map_or(Ok(()), |aborted| self.model.check_aborted(&offsets, aborted, self.view.high_watermark()))
    }

    fn send_to_consumer(&self, from: Offset, max_bytes: usize) -> Result<Outcome, String> {
        let Some(located) = self.view.locate(from, max_bytes, self.isolation, 1) else {
            return Ok(Outcome::NotLocated);
        };
        let bytes = receive(located.file).ok_or("the region of a consumer ends early")?;
        self.check_response(&bytes, from..located.next_offset, located.aborted_transactions.as_deref())?;
        Ok(if self.is_disrupted() { Outcome::SentDespiteDisruption } else { Outcome::Sent })
    }

    fn send_to_follower(&self, from: Offset, max_bytes: usize) -> Result<Outcome, String> {
        let Some((region, next_offset)) = self.view.locate_for_follower(from, max_bytes, 1) else {
            return Ok(Outcome::NotLocated);
        };
        match receive(region) {
            Some(bytes) => self.model.check_batches(&bytes, from..next_offset).map(|_| Outcome::Sent),
            None if self.is_disrupted() => Ok(Outcome::Revoked),
            None => Err("the region of a follower ends early".to_owned()),
        }
    }

    fn search(&self, spec: OffsetSpec) -> Result<Outcome, String> {
        let found = match self.view.list_offset(spec, self.isolation) {
            Ok(listed) => (listed.offset >= 0).then_some((listed.offset, listed.timestamp)),
            Err(ListOffsetsError::Leadership(LeadershipError::NotLeader)) if self.is_disrupted() => {
                return Ok(Outcome::Outdated);
            }
            Err(error) => return Err(format!("{spec:?} failed: {error}")),
        };
        let is_better = |offset, timestamp| match spec {
            OffsetSpec::AtTime(time) => timestamp >= time && found.is_none_or(|(found, _)| offset < found),
            _ => found.is_none_or(|(_, found)| timestamp > found),
        };
        self.model.check_search(found, (self.visible(), self.log.local_start().0), is_better)?;
        Ok(Outcome::Found)
    }
}

/// Reads a region in parts, as a slow client does. `None` if it ends early.
fn receive(mut region: FileRegion) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while !region.is_empty() {
        bytes.extend(Some(region.read(150).expect("read")).filter(|part| !part.is_empty())?);
    }
    Some(bytes)
}

type Tally = BTreeMap<Outcome, u64>;

/// Reads until the writer has ended.
fn read(shared: &Mutex<Shared>, scheduler: &Scheduler, mut random: Random, tally: &mut Tally) -> Result<(), String> {
    while scheduler.is_interleaved() {
        let isolation = random.pick(&[Isolation::ReadUncommitted, Isolation::ReadCommitted, Isolation::ReadCommitted]);
        let reading = {
            let Shared { partition, model, disruptions } = &*lock(shared);
            let (log, model, disruptions) = (partition.reader(), model.clone(), *disruptions);
            partition.replica_view(None).ok().map(|view| Reading { shared, view, log, model, disruptions, isolation })
        };
        scheduler.may_switch();
        // A coordinator loads its journal with many reads of one view.
        for reading in reading.iter().cycle().take(1 + random.below(3) as usize) {
            if !reading.visible().is_empty() {
                *tally.entry(reading.read_at_random(&mut random)?).or_default() += 1;
            }
        }
    }
    Ok(())
}

fn run(seed: u64, plant: fn(&mut Partition), tally: &mut Tally) -> Result<(), String> {
    let scheduler = Arc::new(Scheduler::new(Random::new(3 * seed)));
    let disk = Interleaved(SimulatedDisk::new(seed), Arc::clone(&scheduler));
    let mut writer = Writer::new(Arc::new(disk), plant, Random::new(3 * seed + 1));
    let shared = Arc::clone(&writer.shared);
    let write = || (0..CHANGES).for_each(|_| writer.change());
    scheduler.run(write, || read(&shared, &scheduler, Random::new(3 * seed + 2), tally))
}

#[test]
fn each_read_comes_from_one_state_of_the_log() {
    let histories = std::env::var("ODRADEK_READER_HISTORIES").map_or(HISTORIES, |text| text.parse().expect("a number"));
    let mut tally = Tally::new();
    for seed in 0..histories {
        assert_eq!(run(seed, |_| {}, &mut tally), Ok(()), "seed {seed}");
    }
    println!("{tally:?}");
    assert_eq!(tally.len(), Outcome::Outdated as usize + 1, "an outcome that never occurs tests nothing: {tally:?}");
}

/// The simulation switches the feature on in each build of the workspace.
#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_are_found() {
    use odradek_partition::PlantedBug;
    type Plant = fn(&mut Partition);
    let bugs: [(&str, Plant); 4] = [
        ("AbortedFromLaterState", |partition| partition.plant(PlantedBug::AbortedFromLaterState)),
        ("ViewOutlivesTruncation", |partition| partition.plant(PlantedBug::ViewOutlivesTruncation)),
        ("ViewOutlivesReplica", |partition| partition.plant(PlantedBug::ViewOutlivesReplica)),
        ("TruncatedFileReused", |partition| partition.plant_in_log(odradek_log::PlantedBug::TruncatedFileReused)),
    ];
    for (name, plant) in bugs {
        let found = (0..HISTORIES).find_map(|seed| Some((seed, run(seed, plant, &mut Tally::new()).err()?)));
        println!("{name}: {found:?}");
        assert!(found.is_some(), "{name} is not found");
    }
}
