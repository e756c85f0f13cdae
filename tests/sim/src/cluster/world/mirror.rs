// SPDX-License-Identifier: Apache-2.0
//! Leads a run with a mirror through its phases. docs/design/testing-simulation.md lists the properties under "Simulation of mirrors".
//!
//! `administrator` decides which command is due, `checks` shows the logs and the sync point to the checkers, `offsets` checks the copied
//! groups, and `ending` ends the mirror after the faults. In some runs, `restore` first destroys the cluster and restores it.

mod administrator;
mod checks;
mod ending;
mod offsets;
mod restore;

use std::collections::{BTreeMap, BTreeSet};

use odradek_metadata::{MirrorState, MirroredTopic};
use odradek_mirroring_tasks::MirrorOptions;
use odradek_model::{Offset, TopicId, TopicIdPartition};

use self::administrator::Intentions;
use super::{Event, World};
use crate::cluster::oracle::mirror::CopyChecker;
use crate::cluster::profile::{MirrorProfile, Profile, ReusedTopic};
use crate::cluster::source::{STEP_MS, SharedSource, Source};
use crate::cluster::workload::{Client, MirrorClient, MirrorEvent, Observation};
use crate::{Happening, Violation, ViolationKind};

/// The name of the mirror.
const NAME: &str = "old";
/// The logs and the sync point are checked after this many steps of the source.
const STEPS_PER_CHECK: u64 = 4;
/// The time for each phase before and after the faults. After invalid records, a leader waits for 30 s.
const PHASE_TIMEOUT_MS: u64 = 60_000;
/// The source copies the reused topic once it has this many records.
const REUSED_RECORDS: usize = 8;

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct MirrorRun {
    source: Option<SharedSource>,
    steps: u64,
    intentions: Intentions,
    checkers: BTreeMap<TopicIdPartition, CopyChecker>,
    /// The leader epoch, the log start and the high watermark in the last check of each partition.
    checked: BTreeMap<TopicIdPartition, (i32, Offset, Offset)>,
    /// Since when all brokers know that the application's output is part of the sync point.
    output_covered_since: Option<u64>,
    /// A stored sync point is a time on the controller's clock, so its age means nothing once a clock has jumped.
    has_clock_jumped: bool,
    /// The logs are incomplete during a restore.
    is_restoring: bool,
    /// The offsets of each group in its last response.
    offsets: BTreeMap<&'static str, BTreeMap<i32, Offset>>,
    /// Whether the local producer writes to the mirrored topics, and to the topic for `reuse`.
    writes: bool,
    writes_reused: bool,
    /// The acknowledged batches of each partition in the present phase.
    acknowledged: BTreeMap<TopicIdPartition, usize>,
}

impl MirrorRun {
    pub(super) fn new(seed: u64, profile: &Profile, has_trace: bool) -> Self {
        let source = profile.mirror.map(|mirror| SharedSource::new(Source::new(seed, profile, mirror, has_trace)));
        Self { source, ..Self::default() }
    }

    pub(super) fn options(&self) -> Option<MirrorOptions> {
        self.source.as_ref().map(SharedSource::options)
    }

    fn source(&self) -> SharedSource {
        self.source.clone().expect("a run with a mirror")
    }
}

impl World {
    fn mirror_client(&mut self) -> &mut MirrorClient {
        match &mut self.clients[1] {
            Client::Mirror(client) => client,
            other => unreachable!("{other:?}"),
        }
    }

    /// Whether a partition belongs to a topic that is or may become mirrored. The usual checkers of records leave it out.
    pub(in crate::cluster) fn is_of_mirror(&self, key: TopicIdPartition) -> bool {
        self.topic_name(key).starts_with(MirrorProfile::PREFIX)
    }

    /// Runs until the check passes.
    fn await_mirror(&mut self, mut check: impl FnMut(&mut Self) -> Result<(), Violation>) {
        let deadline = self.sim.now + PHASE_TIMEOUT_MS;
        while self.sim.violation.is_none() {
            let outcome = check(self);
            if outcome.is_ok() || self.sim.now > deadline {
                return self.sim.check(outcome);
            }
            self.run_until(self.sim.now + STEPS_PER_CHECK * STEP_MS);
        }
    }

    /// Adds the client, starts the source, and plans the administrator's work for the faults that begin next.
    pub(in crate::cluster) fn begin_mirror(&mut self, mirror: MirrorProfile) {
        self.add_client(|id, seed| Client::Mirror(Box::new(MirrorClient::new(id, &mirror, seed))));
        self.mirror.intentions.absent_until = u64::MAX;
        self.sim.schedule(STEP_MS - self.sim.now % STEP_MS, Event::WatchMirror);
        if let Some(reused) = mirror.reused {
            self.prepare_reused_topic(reused);
        }
        self.mirror.writes = true;
        self.mirror.source().lock().faults_end = self.sim.now + self.profile.faults_ms;
        self.mirror.intentions.absent_until = self.sim.now + mirror.starts_after_ms;
        self.mirror.intentions.ends_at = mirror.ends_after_ms.map(|after_ms| self.sim.now + after_ms);
    }

    /// Fills a topic, and lets the source continue a copy of it, as if it had mirrored and promoted the topic.
    fn prepare_reused_topic(&mut self, reused: ReusedTopic) {
        let stuck = || Violation::new(ViolationKind::ClusterUnavailable, "cannot fill the reused topic".to_owned());
        let write = |world: &mut Self, records: usize| {
            (world.mirror.writes_reused, world.mirror.acknowledged) = (true, BTreeMap::new());
            world.await_mirror(|world| {
                (world.mirror.acknowledged.values().sum::<usize>() >= records).then_some(()).ok_or_else(stuck)
            });
        };
        write(self, REUSED_RECORDS);
        self.mirror.writes_reused = false;
        let mut logs = Vec::new();
        self.await_mirror(|world| {
            let is_idle = world.mirror_client().targets.is_empty() && !world.mirror_client().is_writing();
            let read = |key: TopicIdPartition| {
                let leader = world.machines[world.leader_id(key)?].process.as_ref()?;
                leader.ends(key).filter(|(end, high_watermark)| is_idle && end == high_watermark)?;
                leader.read_log(key)
            };
            let found: Option<Vec<_>> = world.partitions_of(&[MirrorProfile::REUSED]).into_iter().map(read).collect();
            logs = found.ok_or_else(stuck)?;
            Ok(())
        });
        self.mirror.source().lock().copy_topic(MirrorProfile::REUSED, &logs);
        if reused == ReusedTopic::Written {
            write(self, 1);
        }
    }

    /// Lets the source and the administrator act, and checks what has happened since the last call.
    pub(super) fn watch_mirror(&mut self) {
        self.sim.schedule(STEP_MS, Event::WatchMirror);
        self.step_source();
        for event in std::mem::take(&mut self.mirror_client().events) {
            self.observe_mirror_client(event);
        }
        self.mirror.has_clock_jumped |= self.machines.iter().any(|machine| machine.clock_offset_ms != 0);
        self.note_covered_output();
        self.mirror_client().targets = self.producer_targets();
        self.mirror_client().command = self.next_mirror_command();
        self.mirror.steps += 1;
        if self.mirror.steps.is_multiple_of(STEPS_PER_CHECK) && !self.mirror.is_restoring {
            self.check_copies();
            self.check_descriptions();
        }
    }

    fn step_source(&mut self) {
        let source = self.mirror.source();
        let mut source = source.lock();
        source.step(self.sim.now);
        self.sim.tally += &std::mem::take(&mut source.tally);
        for line in source.lines.as_mut().map_or_default(std::mem::take) {
            self.sim.trace(|| line);
        }
        drop(source);
        self.allow_copied_deletions();
    }

    /// Tells the checkers of backups and of tiered storage which records may be deleted.
    fn allow_copied_deletions(&mut self) {
        let source = self.mirror.source();
        let source = source.lock();
        for (key, source_key) in
            self.mirror.checkers.iter().map(|(key, one)| (*key, one.source_key)).collect::<Vec<_>>()
        {
            let offset = source.disturbances[&source_key].highest_start();
            self.allow_removals_in_backup(key, offset, source.is_compacted(source_key));
            if self.newest_image.bucket_state(key).is_some_and(|state| !state.phase.is_backup()) {
                let deletion = Observation::DeleteRecordsSent { key, offset };
                self.sim.check(self.oracle.observe_client(1, &deletion));
                self.observe_tiered_client(1, &deletion);
            }
        }
    }

    /// A topic that is to pass a check gets no batch before that.
    fn producer_targets(&self) -> BTreeSet<TopicId> {
        let is_ending = self.mirror.intentions.is_ending;
        let is_taken = |mirrored: &MirroredTopic| match mirrored.state {
            // The next mirror checks the topic again, if this one is deleted.
            MirrorState::Refused => is_ending && self.newest_image.mirror_by_id(mirrored.mirror_id).is_some(),
            state => !state.is_first_check(),
        };
        let taken =
            self.newest_image.mirrored_topics().filter(|(_, mirrored)| self.mirror.writes && is_taken(mirrored));
        let reused = self.newest_image.topic(MirrorProfile::REUSED).filter(|_| self.mirror.writes_reused);
        taken.map(|(topic, _)| topic.id).chain(reused.map(|topic| topic.id)).collect()
    }

    fn observe_mirror_client(&mut self, event: MirrorEvent) {
        match event {
            MirrorEvent::Acknowledged { key, offset, number } => {
                self.sim.add_to_hash(number ^ (offset as u64) << 40);
                *self.mirror.acknowledged.entry(key).or_default() += 1;
                if let Some(checker) = self.mirror.checkers.get_mut(&key) {
                    self.sim.tally.note(Happening::WrittenAfterMirror);
                    checker.acknowledged.insert(offset, number);
                    self.mirror.checked.remove(&key);
                }
            }
            MirrorEvent::FirstBatchRejected(key) => {
                let reason =
                    "the first batch of a producer is out of order, so the source's producers are not forgotten";
                self.sim.check(Err(
                    self.with_partition(key, Violation::new(ViolationKind::SourceProducerKept, reason.to_owned()))
                ));
            }
            MirrorEvent::Offsets(group, offsets) => self.observe_copied_offsets(group, offsets),
        }
    }
}
