// SPDX-License-Identifier: Apache-2.0
//! Verifications during a history, which must never find anything, and the damage to one file with which each history ends.
//!
//! The file is taken from the listing of the directory, so new kinds of files are covered. Afterwards each record of the model
//! must be served unchanged, or lie in a range or a tail that the log reports. Only segments may cost records.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, OpenMode, Outage, read_small_file};
use odradek_log::{LogError, LogOptions, LogRecoveryReport, ReadError, VerificationStep};
use odradek_model::Offset;
use odradek_records::Batches;

use crate::harness::{DIR, expected_log, path, topic_id};
use crate::model::Verdict;
use crate::model::compare::compare_epochs;
use crate::model::history::{History, Process};
use crate::model::open_files::Neighbours;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Harm {
    Delete,
    Empty,
    Shorten,
    ZeroBlock,
    FlipBit,
    OlderCopy,
}

fn ends_after_gap(segment: &str, content: &[u8]) -> bool {
    let mut expected: Offset = segment.trim_end_matches(".log").parse().expect("the base offset");
    let headers = Batches::new(content).map_while(Result::ok).map(|batch| batch.header);
    headers.fold(false, |_, header| header.base_offset > std::mem::replace(&mut expected, header.next_offset()))
}

fn is_segment(name: &str) -> bool {
    Path::new(name).extension().is_some_and(|extension| extension == "log")
}

impl History<'_> {
    /// Starts or continues the verification of a segment. Other steps may change the log before it is done.
    pub(crate) fn verify(&mut self) -> Verdict {
        let from = self.random.within(self.model.start, self.model.end);
        let (up_to, epochs) = (self.model.high_watermark, self.log().state().epochs);
        let started = match self.process().verification.take() {
            Some(running) => Ok(Some(running)),
            None => self.log().reader().verify_segment(from, up_to, epochs),
        };
        let Some(Some(mut verification)) = self.tolerate(started)? else { return Ok(()) };
        match verification.run_step(self.random.pick(&[1, 4000, 4000])) {
            Err(ReadError::Outdated) => self.count("verification outdated"),
            Ok(VerificationStep::Continue { .. }) => self.process().verification = Some(verification),
            Ok(VerificationStep::Done(verified)) => {
                ensure!(verified.damage.is_empty(), "a verification finds damage: {:?}", verified.damage);
                // A lack of resources costs the indexes that readers can rebuild.
                let may_be_missing =
                    |file: &PathBuf| file.extension().is_some_and(|kind| kind == "index" || kind == "timeindex");
                let is_explained = self.has_all_faults && verified.wrong_files.iter().all(may_be_missing);
                ensure!(verified.wrong_files.is_empty() || is_explained, "wrong files: {:?}", verified.wrong_files);
                let rebuilt = self.log().rebuild_files(&verified);
                self.tolerate(rebuilt)?;
            }
            failed => drop(self.tolerate(failed)?),
        }
        Ok(())
    }

    /// The content of all files.
    pub(crate) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let read = |name: &str| read_small_file(&self.disk, &path(name), 1 << 20).expect("readable").expect("listed");
        let listed = self.disk.list(Path::new(DIR)).expect("listed");
        listed.into_iter().map(|entry| (entry.name.clone(), read(&entry.name))).collect()
    }

    /// Stops the log, damages one of its files or loses its checkpoints, and checks two starts.
    pub(crate) fn damage_a_file(&mut self) -> Verdict {
        // A start without faults restores the files that a lack of resources has cost.
        self.close()?;
        self.reopen(true).map_err(|error| error.to_string())?;
        let removal_offset = self.log().removal_offset();
        let is_clean = self.random.one_in(2) && self.close()?;
        if !is_clean && self.random.one_in(2) {
            (self.checkpoints.recovery_point, self.checkpoints.high_watermark) = (0, 0);
        }
        self.process = None;
        self.disk.restart(Outage::ProcessDeath);
        let files = self.files();
        let names: Vec<&str> = files.keys().map(String::as_str).collect();
        let segments: Vec<&str> = names.iter().copied().filter(|name| is_segment(name)).collect();
        let choices = if self.random.one_in(3) { &segments } else { &names };
        let name = self.random.pick(choices);
        let harm = self.random.pick(&[
            Harm::Delete,
            Harm::Empty,
            Harm::Shorten,
            Harm::ZeroBlock,
            Harm::FlipBit,
            Harm::OlderCopy,
        ]);
        let checkpoints = self.checkpoints;
        self.note(format_args!("\n{harm:?} {name}, clean: {is_clean}, {checkpoints:?}"));
        self.apply(harm, name, &files[name]);
        if name != "segment-seals" && segments.len() > 1 && self.random.one_in(3) {
            self.note("loses the checkpoint of the log start");
            self.checkpoints.log_start = 0;
        }
        // No surviving file reveals that.
        let may_lose_tail = segments.last() == Some(&name) && self.checkpoints.recovery_point < self.model.end;
        // Without this file, a gap before the last batch looks like a corrupt base offset.
        let is_gap_unexplained = name == "removal-offset-checkpoint"
            && matches!(harm, Harm::Delete | Harm::OlderCopy)
            && !is_clean
            && self.checkpoints.recovery_point < self.model.end
            && segments.last().is_some_and(|last| ends_after_gap(last, &files[*last]));
        // A wrong list of epochs can look like a wrong epoch in a batch.
        let may_be_damaged = is_segment(name)
            || is_gap_unexplained
            || (name == "leader-epoch-checkpoint" && matches!(harm, Harm::FlipBit | Harm::OlderCopy));
        let report = match self.reopen(is_clean) {
            Err(LogError::UnknownProducerState { .. }) if is_segment(name) => return Ok(()),
            // The data folder sets such a directory aside, and reports the replica as damaged.
            Err(LogError::TopicIdMismatch { .. }) if name == "partition.metadata" => return Ok(()),
            opened => opened.map_err(|error| format!("the log does not open: {error}"))?,
        };
        let end = self.log().log_end_offset();
        ensure!(end == self.model.end || may_lose_tail || report.damage.is_some(), "the log ends at {end}: {report:?}");
        // Only a verification can find changed bytes in a segment.
        if !(is_segment(name) && matches!(harm, Harm::ZeroBlock | Harm::FlipBit)) {
            self.compare_intact_records()?;
        }
        self.verify_all(Offset::MAX)?;
        // The high watermark of a replica may lie within a damaged range.
        let (known, high_watermark) = (self.log().reader().damage(), self.random.within(0, end));
        self.verify_all(high_watermark)?;
        let kept = self.log().reader().damage();
        ensure!(
            kept == known || !is_segment(name),
            "a verification up to {high_watermark} makes {kept:?} of {known:?}"
        );
        self.compare_intact_records()?;
        let damage = self.log().reader().damage();
        ensure!(
            may_be_damaged || (damage.is_empty() && report.damage.is_none()),
            "records are lost: {damage:?}, {report:?}"
        );
        // A lost file stands for the first dirty offset, which this start does not know. An older copy goes unnoticed.
        let found = self.log().removal_offset();
        ensure!(
            harm != Harm::FlipBit || [0, removal_offset.min(end)].contains(&found),
            "the removal offset is {found}"
        );
        if damage.is_empty() && !is_segment(name) && (harm != Harm::FlipBit || !may_be_damaged) {
            compare_epochs(&self.process.as_ref().expect("the process runs").log, &self.model, self.epoch)?;
        }
        if damage.is_empty() {
            return Ok(());
        }
        self.count("range damaged");
        self.close()?;
        self.reopen(true).map_err(|error| format!("the damaged log does not open again: {error}"))?;
        let (again, end) = (self.log().reader().damage(), self.log().log_end_offset());
        for offset in damage.iter().flat_map(|damage| damage.offsets.clone()) {
            let is_known = offset >= end || again.iter().any(|again| again.offsets.contains(&offset));
            ensure!(is_known || !is_segment(name), "a restart forgets offset {offset} of {damage:?}: {again:?}");
        }
        self.compare_intact_records()
    }

    fn apply(&mut self, harm: Harm, name: &str, content: &[u8]) {
        let mut bytes = content.to_vec();
        let mut at = self.random.within(0, bytes.len().max(1) as i64 - 1) as usize;
        if is_segment(name) {
            // No checksum covers the base offset of a batch. `corrupt_offsets.rs` has the limits of its check.
            let sizes = Batches::new(content).map(|batch| batch.expect("a batch").bytes.len());
            let mut starts = sizes.scan(0, |end, size| Some(std::mem::replace(end, *end + size)));
            if let Some(start) = starts.find(|start| (*start..start + 16).contains(&at)) {
                at = start + self.random.pick(&[9, 10, 11, 14, 15, 16]);
            }
        }
        self.note(format_args!("at byte {at}"));
        match harm {
            Harm::Delete => return self.disk.remove_file(&path(name)).expect("it was listed"),
            Harm::Empty => bytes.clear(),
            Harm::Shorten => bytes.truncate(at),
            Harm::ZeroBlock => bytes.iter_mut().skip(at).take(200).for_each(|byte| *byte = 0),
            Harm::FlipBit => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1 << self.random.within(0, 7)),
            // A lack of resources can cost the seals that tell the versions of a compacted segment apart.
            Harm::OlderCopy if is_segment(name) && self.disk.counts().shortages > 0 => {}
            Harm::OlderCopy => bytes = self.backup.remove(name).unwrap_or(bytes),
        }
        let file = self.disk.open(&path(name), OpenMode::ReadWrite).expect("it was listed");
        file.truncate(0).and_then(|()| file.write_at(&bytes, 0)).expect("written");
    }

    /// Kills the process if it runs, and opens the log without faults.
    fn reopen(&mut self, had_clean_shutdown: bool) -> Result<LogRecoveryReport, LogError> {
        self.process = None;
        self.disk.restart(Outage::ProcessDeath);
        let (recovery_point, log_start_offset) = (self.checkpoints.recovery_point, self.checkpoints.log_start);
        let expected = expected_log(recovery_point, true);
        let options = LogOptions {
            dir: DIR.into(),
            topic_id: topic_id(),
            settings: self.settings.clone(),
            had_clean_shutdown,
            recovery_point,
            log_start_offset,
            expected: Some(expected),
            reserve: None,
        };
        let neighbours = Neighbours::new(&mut self.random);
        let (log, report) =
            (self.open)(Arc::new(self.disk.clone()), Arc::clone(&neighbours.cache), options, self.now_ms)?;
        self.process = Some(Process::new(log, neighbours));
        Ok(report)
    }

    /// Does what the scrubber does.
    fn verify_all(&mut self, up_to: Offset) -> Verdict {
        let log = self.log();
        let mut from = 0;
        let text = |error: ReadError| format!("a verification fails: {error}");
        while let Some(mut verification) = log.reader().verify_segment(from, up_to, log.state().epochs).map_err(text)? {
            let verified = loop {
                if let VerificationStep::Done(verified) = verification.run_step(300).map_err(text)? {
                    break verified;
                }
            };
            log.rebuild_files(&verified).map_err(|error| error.to_string())?;
            from = verified.next_offset;
        }
        Ok(())
    }

    /// Reads must fail in each damaged range, and return the records of the model everywhere else.
    fn compare_intact_records(&mut self) -> Verdict {
        let (reader, start) = (self.log().reader(), self.model.start);
        ensure!(reader.local_start().0 == start, "the log starts at {}, expected {start}", reader.local_start().0);
        // A lost tail may contain the markers of earlier transactions.
        let end = reader.log_end_offset();
        let end = if end < self.model.end { self.log().unstable_transactions().last_stable_offset(end) } else { end };
        let mut from = start;
        for damage in reader.damage() {
            self.compare_batches(from..damage.offsets.start.min(end))?;
            for offset in damage.offsets.start.max(start)..damage.offsets.end {
                let read = reader.read(offset, 4000, Offset::MAX, true);
                ensure!(
                    matches!(read, Err(ReadError::Damaged(_))),
                    "a read at {offset} returns {read:?}, with {damage:?}"
                );
            }
            from = damage.offsets.end;
        }
        self.compare_batches(from..end)
    }
}
