// SPDX-License-Identifier: Apache-2.0
//! Checks the partition logs and checkpoints of a data directory without changing it. Each log is opened by the real recovery
//! on a [`ScratchDisk`], and then verified as the scrubber does. So the check reports what a broker would find.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, ScratchDisk};
use odradek_log::{
    CLEANER_CHECKPOINT, ExpectedLog, HIGH_WATERMARK_CHECKPOINT, LOG_START_CHECKPOINT, Log, LogError, LogOptions,
    LogSettings, RECOVERY_POINT_CHECKPOINT, ReplicaIds, VerificationStep, read_offset_checkpoint, read_topic_id,
};
use odradek_model::{LeaderEpoch, Offset, TopicId, TopicIdPartition, TopicName, TopicPartition};

use super::replica_ids::{is_used_log, read_replica_ids};
use super::{CLEAN_SHUTDOWN_FILE, Checkpoints};

/// Bytes between two reports of the progress.
const STEP_BYTES: u64 = 4 << 20;

/// What the damage of a file means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consequence {
    /// This directory lacks records or metadata, which only another copy can supply.
    NeedsCopy,
    /// A broker rebuilds the file, or does without it.
    Rebuilt,
}

/// A damaged or missing file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The file, or the directory if the reason names the file.
    pub path: PathBuf,
    /// The offsets that cannot be read, if they are known.
    pub offsets: Option<Range<Offset>>,
    /// What the damage means.
    pub consequence: Consequence,
    /// What is wrong, for a person.
    pub reason: String,
}

impl Finding {
    /// A finding without offsets.
    pub fn new(path: PathBuf, consequence: Consequence, reason: impl Into<String>) -> Self {
        Self { path, offsets: None, consequence, reason: reason.into() }
    }
}

/// The check of one data directory, whose broker does not run.
#[derive(Debug)]
pub struct FolderCheck {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    had_clean_shutdown: bool,
    checkpoints: Checkpoints,
    replica_ids: ReplicaIds,
    /// The size of each partition's directory in bytes.
    sizes: BTreeMap<TopicPartition, u64>,
    findings: Vec<Finding>,
}

impl FolderCheck {
    /// Reads the checkpoints, and lists the partitions.
    ///
    /// # Errors
    /// Fails if a directory or a checkpoint cannot be read.
    pub fn new(disk: Arc<dyn Disk>, path: &Path) -> Result<Self, DiskError> {
        let mut findings = Vec::new();
        let mut read = |name: &str| {
            let (offsets, is_corrupt) = read_offset_checkpoint(disk.as_ref(), &path.join(name))?;
            findings.extend(
                is_corrupt.then(|| Finding::new(path.join(name), Consequence::Rebuilt, "the checkpoint is corrupt")),
            );
            Ok::<_, DiskError>(offsets)
        };
        let checkpoints = Checkpoints {
            high_watermarks: read(HIGH_WATERMARK_CHECKPOINT)?,
            recovery_points: read(RECOVERY_POINT_CHECKPOINT)?,
            log_starts: read(LOG_START_CHECKPOINT)?,
            first_dirty: read(CLEANER_CHECKPOINT)?,
        };
        let mut sizes = BTreeMap::new();
        for entry in disk.list(path)?.into_iter().filter(|entry| entry.is_dir) {
            let Some((topic, index)) = entry.name.rsplit_once('-') else { continue };
            let (Ok(topic), Ok(partition)) = (TopicName::new(topic), index.parse::<i32>()) else { continue };
            if format!("{topic}-{partition}") == entry.name {
                let size = disk.list(&path.join(&entry.name))?.iter().map(|file| file.len).sum();
                sizes.insert(TopicPartition { topic, partition }, size);
            }
        }
        let had_clean_shutdown = disk.exists(&path.join(CLEAN_SHUTDOWN_FILE))?;
        let replica_ids = read_replica_ids(disk.as_ref(), path)?;
        Ok(Self { disk, path: path.to_owned(), had_clean_shutdown, checkpoints, replica_ids, sizes, findings })
    }

    /// The number of partition directories.
    pub fn partitions(&self) -> usize {
        self.sizes.len()
    }

    /// The size of these directories in bytes.
    pub fn bytes(&self) -> u64 {
        self.sizes.values().sum()
    }

    /// Checks all logs. `topic_id` looks a topic up in the directory's metadata. `on_progress` gets the number of bytes that
    /// were checked since its last call, in total [`Self::bytes`].
    pub fn run(
        self,
        topic_id: &dyn Fn(&TopicName) -> Option<TopicId>,
        on_progress: &mut dyn FnMut(u64),
    ) -> Vec<Finding> {
        let mut findings = self.findings.clone();
        let Checkpoints { high_watermarks, recovery_points, .. } = &self.checkpoints;
        let known: BTreeSet<_> =
            high_watermarks.keys().chain(recovery_points.keys()).chain(self.sizes.keys()).collect();
        for at in known {
            let (dir, id) = (self.path.join(format!("{}-{}", at.topic, at.partition)), topic_id(&at.topic));
            let Some(mut left) = self.sizes.get(at).copied() else {
                // The checkpoints may still list a topic that was deleted.
                findings.extend(id.map(|_| Finding::new(dir, Consequence::NeedsCopy, "the directory is missing")));
                continue;
            };
            let mut count = |bytes: u64| {
                on_progress(bytes.min(left));
                left = left.saturating_sub(bytes);
            };
            if let Err(error) = self.check_log(at, &dir, id, &mut findings, &mut count) {
                findings.push(Finding::new(dir, Consequence::NeedsCopy, error.to_string()));
            }
            count(u64::MAX);
        }
        findings
    }

    fn check_log(
        &self,
        at: &TopicPartition,
        dir: &Path,
        topic_id: Option<TopicId>,
        findings: &mut Vec<Finding>,
        count: &mut dyn FnMut(u64),
    ) -> Result<(), LogError> {
        let existed = self.checkpoints.contains(at);
        let id_file = dir.join("partition.metadata");
        let is_listed = |topic| self.replica_ids.contains(&TopicIdPartition { topic, partition: at.partition });
        match (read_topic_id(self.disk.as_ref(), dir)?, topic_id) {
            (None, Some(id)) if !is_listed(id) && is_used_log(self.disk.as_ref(), dir)? => {
                let reason = "the file is missing or corrupt, and the log may belong to an earlier topic";
                findings.push(Finding::new(id_file, Consequence::NeedsCopy, reason));
            }
            (None, _) if existed => {
                findings.push(Finding::new(id_file, Consequence::Rebuilt, "the file is missing or corrupt"));
            }
            (Some(found), Some(id)) if found != id => {
                let reason = format!("the topic id is {found}, but the metadata has {id}");
                findings.push(Finding::new(id_file, Consequence::NeedsCopy, reason));
            }
            _ => {}
        }
        let (high_watermark, recovery_point, log_start_offset) = self.checkpoints.offsets(at);
        let options = LogOptions {
            dir: dir.to_owned(),
            topic_id: TopicId::ZERO,
            settings: LogSettings::default(),
            had_clean_shutdown: self.had_clean_shutdown,
            recovery_point,
            log_start_offset,
            // A copy does not tell whether the machine has lost power. This assumption hides no damage.
            expected: Some(ExpectedLog {
                existed,
                end_offset: high_watermark.max(recovery_point),
                writes_survived: true,
                may_be_lost: true,
                max_epoch: LeaderEpoch::MAX,
            }),
            reserve: None,
        };
        let scratch = Arc::new(ScratchDisk::new(Arc::clone(&self.disk)));
        let (mut log, report) = Log::open_identified(scratch, Arc::default(), options, 0, &mut |_| {})?;
        if let Some(damage) = report.damage {
            let excuse = if self.had_clean_shutdown { "" } else { " (a loss of power can also cause this)" };
            findings.push(Finding::new(dir.to_owned(), Consequence::NeedsCopy, damage + excuse));
        }
        let mut wrong: BTreeSet<PathBuf> = report.rebuilt.iter().map(|name| dir.join(name)).collect();
        // A full volume or a kill can leave a log without some of the files that a start rebuilds.
        let exists = |path: &Path| self.disk.exists(path).unwrap_or(true);
        // The indexes of a sealed segment are also rebuilt if only its seal is outdated, for example after a loss of power.
        let listed = self.disk.list(dir)?.into_iter().map(|entry| dir.join(entry.name));
        let last_segment = listed.filter(|path| path.extension().is_some_and(|kind| kind == "log")).max();
        wrong.retain(|path| match path.extension().and_then(|kind| kind.to_str()) {
            Some("txnindex") => true,
            Some("index") => {
                last_segment == Some(path.with_extension("log"))
                    && exists(path)
                    && exists(&path.with_extension("timeindex"))
                    && exists(&dir.join("index-checksum"))
            }
            _ => exists(path),
        });
        let mut from = 0;
        while let Some(mut verification) = log.reader().verify_segment(from, Offset::MAX, log.state().epochs)? {
            let verified = loop {
                match verification.run_step(STEP_BYTES)? {
                    VerificationStep::Continue { bytes } => count(bytes),
                    VerificationStep::Done(verified) => break verified,
                }
            };
            count(verified.bytes);
            log.rebuild_files(&verified)?;
            from = verified.next_offset;
            wrong.extend(verified.wrong_files);
        }
        findings.extend(log.reader().damage().into_iter().map(|damage| Finding {
            offsets: Some(damage.offsets),
            ..Finding::new(damage.file, Consequence::NeedsCopy, damage.reason)
        }));
        for path in wrong {
            // The offset index and the time index of a segment have one checksum.
            let is_index = path.extension().is_some_and(|kind| kind == "index" || kind == "timeindex");
            let subject = if is_index { "this index or the other one of its segment" } else { "the file" };
            let reason = format!("{subject} is corrupt, or does not match the records");
            findings.push(Finding::new(path, Consequence::Rebuilt, reason));
        }
        Ok(())
    }
}
