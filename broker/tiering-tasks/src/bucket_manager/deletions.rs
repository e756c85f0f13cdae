// SPDX-License-Identifier: Apache-2.0
//! The rounds in which the bucket manager lists the bucket and deletes what a snapshot proves to be unneeded.
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AlterBackup, AlterBucket, MAX_FORGOTTEN_TOPICS};
use odradek_model::{BackupPhase, BucketState, ObjectName, Offset, TopicId, TopicIdPartition};
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::{
    Comparisons, Evidence, Findings, FullScan, Problem, RoundPlan, Rounds, ScanStep, is_expired,
};
use odradek_tiering::keys::{ParsedKey, SNAPSHOT_PREFIX, object_key, parse_key, partition_prefix, snapshot_key};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::orphans::{LiveChain, Verdict};
use super::requests::{Listing, alter_backup_fully, execute};
use super::restores::wait_for_old_snapshots;
use super::snapshots::{Uploaded, list_and_check};
use super::{BucketManager, ManagerError, Term};
use crate::bucket::{ListedKey, RemoteError};
use crate::fallback;
use crate::parallel::in_parallel;

/// What the status says that the controller cannot do.
pub(super) const WORK: &str = "delete unneeded objects";
pub(super) const DELETE_DELAY: &str = "remote.log.delete.delay.ms";
pub(super) const FULL_LISTING_INTERVAL: &str = "remote.log.full.listing.interval.ms";
/// The partitions whose replaced objects are compared at a time, with up to 4 MiB each. A slow partition takes about 20
/// requests in a round, so at 30 ms for each an hour is enough for 20,000 partitions.
const MAX_COMPARED_PARTITIONS: usize = 4;
/// How long a partition is compared before the next one has its turn. That is about 160 requests at 30 ms, so the five requests
/// with which a turn begins cost little.
const TURN: Duration = Duration::from_secs(5);

/// What one pass over the bucket judges by, and what it does. A round of a cluster with backups has several passes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Pass {
    /// Without backups: deletes, and looks for lost objects, by a snapshot that is as old as the delay.
    Whole,
    /// Looks for lost objects by metadata that is as old as the delay, and deletes nothing.
    Check,
    /// Deletes by the oldest kept cut.
    Oldest,
    /// Deletes by the first cut of the dense history, but only objects that are newer than the sparse cuts.
    Dense,
}

impl Pass {
    /// Whether later metadata may have replaced much of the evidence's chains.
    fn is_historic(self) -> bool {
        matches!(self, Self::Oldest | Self::Dense)
    }
}

/// What a pass hands on to the same pass of the next round.
#[derive(Debug, Default)]
pub(super) struct Track {
    pub(super) rounds: Rounds,
    comparisons: Comparisons,
    pub(super) findings: Findings,
}

impl Track {
    pub(super) fn new(rounds: Rounds) -> Self {
        Self { rounds, ..Self::default() }
    }
}

/// Takes the newest snapshot, waits until it is old enough, runs a round, and starts over. This is for clusters without backups.
pub(super) async fn run(manager: &BucketManager, term: Term, mut newest: watch::Receiver<Option<Arc<Uploaded>>>) {
    let parts = &manager.parts;
    while newest.changed().await.is_ok() {
        let snapshot = newest.borrow_and_update().clone();
        let Some(snapshot) = snapshot else { continue };
        let age = Duration::from_millis(parts.clock.monotonic().millis_since(snapshot.at) as u64);
        tokio::time::sleep(parts.settings.time(DELETE_DELAY).saturating_sub(age)).await;
        let outcome = run_round(manager, term, &snapshot).await;
        manager.record_outcome(WORK, outcome);
        manager.refresh_status();
    }
}

async fn run_round(manager: &BucketManager, term: Term, snapshot: &Uploaded) -> Result<(), ManagerError> {
    let (parts, name) = (&manager.parts, snapshot.evidence.snapshot);
    if list_and_check(parts, Some(name)).await?.wanted_size != Some(snapshot.size) {
        let key = parts.bucket.full_key(&snapshot_key(name));
        return Err(ManagerError::Other(format!("{key} was removed or changed; check what else writes to the bucket")));
    }
    let live =
        manager.planted.has(PlantedBug::DeletesByLiveMetadata).then(|| Evidence::new(&parts.metadata.image(), name));
    run_pass(manager, term, Pass::Whole, live.as_ref().unwrap_or(&snapshot.evidence), &[]).await
}

/// Judges the bucket by `evidence`, but spares the objects that the `sparse` cuts may need.
pub(super) async fn run_pass(
    manager: &BucketManager,
    term: Term,
    pass: Pass,
    evidence: &Evidence,
    sparse: &[Arc<Evidence>],
) -> Result<(), ManagerError> {
    let parts = &manager.parts;
    let (started, full_interval_ms) = (parts.clock.monotonic(), parts.settings.number(FULL_LISTING_INTERVAL));
    let mut plan = manager.progress.lock().track(pass).rounds.plan(evidence, started, full_interval_ms);
    plan.prefixes.retain(|prefix| pass == Pass::Whole || prefix != SNAPSHOT_PREFIX);
    let mut round = Round {
        manager,
        term,
        pass,
        evidence,
        sparse: if manager.planted.has(PlantedBug::SparseCutsIgnored) { &[] } else { sparse },
        checked: None,
        suspects: BTreeMap::new(),
        findings: Findings::default(),
        failure: None,
        failed_prefixes: BTreeSet::new(),
        failed_topics: BTreeSet::new(),
        // A round begins at most once in the delay, so the comparisons can use half of the time, but at least one turn.
        budget: parts.settings.time(DELETE_DELAY).max(TURN),
        examination_time: Duration::ZERO,
        broken_backups: BTreeMap::new(),
    };
    let listed = round.run(&plan).await;
    let Round { mut findings, failure, failed_prefixes, .. } = round;
    let image = parts.metadata.image();
    findings.drop_obsolete(&image);
    if let Some(first) = findings.sentences(&image, &parts.bucket.full_key(""), 1).pop() {
        warn!(%first, "listing of the bucket found objects that need attention");
    }
    let mut progress = manager.progress.lock();
    let track = progress.track(pass);
    let earlier = std::mem::take(&mut track.findings);
    if plan.is_full && listed.is_ok() {
        findings.keep_unexamined(earlier, |key| track.comparisons.contains(key));
    } else {
        findings.keep(earlier);
    }
    track.findings = findings;
    listed?;
    track.rounds.complete(evidence, &plan, started, failed_prefixes);
    failure.map_or(Ok(()), |error| Err(error.into()))
}

/// Shows a failure in the status at once, since the rest of the round may take long.
fn publish_failure(manager: &BucketManager, error: &RemoteError) {
    if matches!(error, RemoteError::Unavailable(_)) {
        manager.record_outcome::<()>(WORK, Err(error.clone().into()));
    }
}

struct Round<'a> {
    manager: &'a BucketManager,
    term: Term,
    pass: Pass,
    evidence: &'a Evidence,
    /// The older cuts whose objects have to stay.
    sparse: &'a [Arc<Evidence>],
    /// The object of a chain that a check has read last, and the offsets for which that check holds.
    checked: Option<(TopicIdPartition, ObjectName, Range<Offset>)>,
    /// The newest unreadable object that a historic pass has met in each partition.
    suspects: BTreeMap<TopicIdPartition, (ObjectName, RemoteError)>,
    findings: Findings,
    /// A failed read or deletion. The round goes on, so that one locked object does not keep all later ones in the bucket.
    failure: Option<RemoteError>,
    /// The prefixes whose expired objects the next round has to list again.
    failed_prefixes: BTreeSet<String>,
    /// The topics in which a deletion has failed. `None` stands for the snapshots.
    failed_topics: BTreeSet<Option<TopicId>>,
    /// The time for comparing replaced objects. The full listing gets the same time again for examining possible orphans.
    budget: Duration,
    /// The time that these examinations have taken so far.
    examination_time: Duration,
    /// The generation of each backup with a missing or damaged object.
    broken_backups: BTreeMap<TopicIdPartition, u32>,
}

impl Round<'_> {
    async fn run(&mut self, plan: &RoundPlan) -> Result<(), ManagerError> {
        if self.pass != Pass::Check {
            // Expired objects need no comparison, so they wait for none. The older snapshots go first, so that a restore cannot
            // choose one whose objects are being deleted.
            self.scan_prefixes(&plan.prefixes).await?;
            // This precedes the full listing, which would examine each replaced object with several requests.
            Box::pin(self.delete_replaced()).await?;
        }
        if plan.is_full {
            self.scan_bucket().await?;
        }
        Box::pin(self.report_suspects()).await;
        let (parts, mut outcome) = (&self.manager.parts, Ok(()));
        for (key, generation) in std::mem::take(&mut self.broken_backups) {
            self.manager.check_term(self.term)?;
            let image = parts.metadata.image();
            self.manager.progress.lock().note_lost_backup(&image, Some(key.topic));
            if image.partition(key).is_some_and(|partition| partition.leader.is_none()) {
                // The other objects may be the last copy of the records. The error makes the next round list them again.
                outcome = Err(ManagerError::Other(format!(
                    "the backup of {} has lost an object, and the partition has no leader that could upload it again; put \
                     the object back, or start the partition's brokers",
                    odradek_tiering::bucket_manager::partition_name(&image, key)
                )));
                continue;
            }
            alter_backup_fully(parts, AlterBackup::Reset { key, generation, highest_listed: generation }).await?;
            warn!(topic_id = %key.topic, partition = key.partition, "backup has lost an object; starting over");
        }
        outcome
    }

    /// Raises the alert for the suspects that the current chains still contain. A new upload of a backup would not bring the others back.
    async fn report_suspects(&mut self) {
        let (manager, image) = (self.manager, self.manager.parts.metadata.image());
        for (key, (name, error)) in std::mem::take(&mut self.suspects) {
            let state = image.bucket_state(key).filter(|state| state.objects.is_some() && !is_expired(state, &name));
            if let Some(state) = state
                && let Ok(entry) = (LiveChain { manager, key, state }).entry_at(name.base.max(state.log_start.0)).await
                && entry.name == name
            {
                self.report_lost(key, &name, &error);
            } else {
                warn!(%error, "the history has lost an object; some earlier moments cannot be restored completely");
            }
        }
    }

    fn is_spared(&self, key: &ParsedKey) -> bool {
        // In a cluster with backups, the history decides about the snapshots.
        (self.pass != Pass::Whole && matches!(key, ParsedKey::Snapshot(_)))
            || self.sparse.iter().any(|cut| cut.may_need(key))
            || self.evidence.is_id_reused(key, &self.manager.parts.metadata.image())
    }

    async fn delete_replaced(&mut self) -> Result<(), ManagerError> {
        let (manager, term, pass, sparse) = (self.manager, self.term, self.pass, self.sparse);
        let is_early = manager.planted.has(PlantedBug::DeletesMergedInputsEarly);
        let live = is_early.then(|| Evidence::new(&manager.parts.metadata.image(), self.evidence.snapshot));
        let evidence = live.as_ref().unwrap_or(self.evidence);
        let merged = manager.progress.lock().track(pass).rounds.merged_partitions(evidence);
        for (key, from) in merged {
            self.defer(key, from);
        }
        let (started, budget) = (Instant::now(), self.budget);
        let next_turn = || manager.progress.lock().track(pass).comparisons.pop();
        let failures = in_parallel(MAX_COMPARED_PARTITIONS, |_| async move {
            // A partition that fails stays out of the queue until the comparisons of this round have ended.
            let mut failures = Vec::new();
            while started.elapsed() < budget
                && let Some((key, from)) = next_turn()
            {
                let Some(state) = evidence.state(key) else { continue };
                let from = from.max(state.log_start.0);
                let Some(objects) = state.objects.filter(|_| from < state.tiered_end()) else { continue };
                match (LiveChain { manager, key, state }).delete_replaced(term, from, TURN, sparse).await {
                    Ok(Some(next)) => manager.progress.lock().track(pass).comparisons.push(key, next),
                    Ok(None) => {}
                    Err(ManagerError::Remote(error)) => {
                        publish_failure(manager, &error);
                        failures.push((key, from, objects.head.name, error));
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok(failures)
        });
        for (key, from, head, error) in failures.await?.into_iter().flatten() {
            if matches!(error, RemoteError::Unavailable(_)) {
                self.defer(key, from);
            }
            self.read_failed(key, &head, error);
        }
        Ok(())
    }

    async fn scan_prefixes(&mut self, prefixes: &[String]) -> Result<(), ManagerError> {
        for prefix in prefixes {
            match self.scan_prefix(prefix).await {
                // The store may refuse only this prefix. During an outage, the listing of the snapshots ends the round.
                Err(ManagerError::Remote(error)) => {
                    list_and_check(&self.manager.parts, None).await?;
                    self.failed_prefixes.insert(prefix.clone());
                    self.note_failure(error);
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    async fn scan_prefix(&mut self, prefix: &str) -> Result<(), ManagerError> {
        let mut listing = Listing::new(&self.manager.parts, prefix);
        while let Some(page) = listing.next_page().await? {
            self.delete_expired(&page).await?;
            if page.last().is_some_and(|last| self.evidence.ends_expired_objects(&parse_key(&last.key))) {
                break;
            }
        }
        Ok(())
    }

    async fn scan_bucket(&mut self) -> Result<(), ManagerError> {
        let parts = &self.manager.parts;
        let deleted_by_ms = parts.clock.now_ms().saturating_sub(parts.settings.number(FULL_LISTING_INTERVAL));
        let mut scan = FullScan::new(self.evidence);
        let mut listing = Listing::new(parts, "");
        let is_historic = self.pass.is_historic();
        while let Some(page) = listing.next_page().await? {
            if self.pass != Pass::Check {
                self.delete_expired(&page).await?;
            }
            for listed in page {
                match parse_key(&listed.key) {
                    ParsedKey::Object(key, name) => {
                        if !is_historic {
                            self.findings.add_if_unknown(&parts.metadata.image(), key);
                        }
                        for step in scan.visit(key, name, listed.size) {
                            self.take_or_defer_step(key, step).await?;
                        }
                    }
                    _ if is_historic => {}
                    ParsedKey::Substitute(key, _) => {
                        self.findings.add_if_unknown(&parts.metadata.image(), key);
                        scan.note_occupied(key.topic);
                    }
                    ParsedKey::Unknown => self.findings.add_unknown_key(&listed.key),
                    ParsedKey::Snapshot(_) | ParsedKey::Probe => {}
                }
            }
        }
        for (key, head) in scan.missing_heads() {
            if !self.is_replaced(key, scan.listed_end(key).unwrap_or(0)).await {
                self.report(key, head, Problem::Missing);
            }
        }
        if is_historic {
            return Ok(());
        }
        for topics in scan.emptied_topics(deleted_by_ms).chunks(MAX_FORGOTTEN_TOPICS) {
            let command = AlterBucket::ForgetTopics(topics.iter().copied().collect());
            execute(parts, command).await?;
        }
        Ok(())
    }

    /// Leaves an examination to the comparisons of later rounds if the time is up, or if the partition already waits for them,
    /// as it does after a failure. They delete only the inputs of merges, so other orphans wait for the next full listing.
    async fn take_or_defer_step(&mut self, key: TopicIdPartition, step: ScanStep) -> Result<(), ManagerError> {
        let ScanStep::Examine { name, .. } = step else { return self.take_step(key, step).await };
        if self.is_spared(&ParsedKey::Object(key, name)) || self.is_checked(key, &name) {
            return Ok(());
        }
        let is_waiting = self.manager.progress.lock().track(self.pass).comparisons.contains(key);
        if self.examination_time >= self.budget || is_waiting {
            self.defer(key, name.base);
            return Ok(());
        }
        let started = Instant::now();
        self.take_step(key, step).await?;
        self.examination_time += started.elapsed();
        Ok(())
    }

    /// Whether the check has just read the object that has replaced this one. The history keeps all inputs of a day's merges.
    fn is_checked(&self, key: TopicIdPartition, name: &ObjectName) -> bool {
        self.checked.as_ref().is_some_and(|(checked_key, live, offsets)| {
            *checked_key == key && live != name && offsets.start <= name.base && name.end <= offsets.end
        })
    }

    fn defer(&self, key: TopicIdPartition, from: Offset) {
        if self.pass != Pass::Check {
            self.manager.progress.lock().track(self.pass).comparisons.push(key, from);
        }
    }

    async fn take_step(&mut self, key: TopicIdPartition, step: ScanStep) -> Result<(), ManagerError> {
        let state = self.evidence.state(key).expect("the scan returns steps only for the partitions of its evidence");
        let chain = LiveChain { manager: self.manager, key, state };
        let lost_from = match step {
            ScanStep::Report(name, _) => Some(name.base),
            ScanStep::ReportHole(offset) => Some(offset),
            ScanStep::Examine { .. } => None,
        };
        if let Some(offset) = lost_from
            && self.is_replaced(key, offset).await
        {
            return Ok(());
        }
        match step {
            ScanStep::Report(name, problem) => self.report(key, name, problem),
            ScanStep::ReportHole(offset) => match chain.entry_at(offset).await {
                Ok(entry) => self.report(key, entry.name, Problem::Missing),
                Err(error) => self.read_failed(key, &state.objects.unwrap_or_default().head.name, error),
            },
            ScanStep::Examine { name, size } if self.pass == Pass::Check => match chain.check(name).await {
                Ok((live, _)) if live.name == name && live.size != size => self.report(key, name, Problem::WrongSize),
                Ok((_, Some(Verdict::ChainUnreadable(live, error)))) => self.read_failed(key, &live, error),
                Ok((live, _)) => self.checked = Some((key, live.name, live.name.base..live.name.end.max(name.end))),
                Err(error) => self.read_failed(key, &name, error),
            },
            // A cut may contain a later leader epoch than its state, so the former leader may have committed this generation.
            ScanStep::Examine { name, .. } if self.pass.is_historic() && self.is_committed_later(key, state, &name) => {
            }
            ScanStep::Examine { name, size } => match chain.examine(name, size).await {
                Ok(Verdict::Live { size: uploaded }) if uploaded != size => self.report(key, name, Problem::WrongSize),
                Ok(Verdict::Live { .. } | Verdict::Gone) => {}
                Ok(Verdict::Duplicate) => {
                    if !self.delete(Some(key.topic), &[object_key(key, &name)]).await? {
                        self.defer(key, name.base);
                    }
                }
                Ok(Verdict::Unproven) => self.report(key, name, Problem::KeptOrphan),
                Ok(Verdict::ChainUnreadable(live, error)) => self.read_failed(key, &live, error),
                Err(error) => self.read_failed(key, &name, error),
            },
        }
        Ok(())
    }

    fn is_committed_later(&self, key: TopicIdPartition, judged: &BucketState, name: &ObjectName) -> bool {
        let image = self.manager.parts.metadata.image();
        name.generation > judged.generation
            && image.bucket_state(key).is_none_or(|current| current.generation >= name.generation)
    }

    /// Whether replicas have uploaded substitutes for the unreadable objects from `offset` on.
    async fn is_replaced(&self, key: TopicIdPartition, offset: Offset) -> bool {
        let Some(state) = self.evidence.state(key).filter(|state| state.phase.is_tiered()) else { return false };
        let (bucket, offset) = (&*self.manager.parts.bucket, offset.max(state.log_start.0));
        bucket.with_retries(|| Box::pin(fallback::is_loss_replaced(bucket, key, state, offset))).await == Ok(true)
    }

    fn report(&mut self, key: TopicIdPartition, name: ObjectName, problem: Problem) {
        if problem == Problem::KeptOrphan || !self.pass.is_historic() {
            self.findings.add(key, name, problem);
        }
        let object = self.manager.parts.bucket.full_key(&object_key(key, &name));
        let error = match problem {
            Problem::KeptOrphan => return,
            Problem::Missing => RemoteError::Missing { key: object },
            Problem::WrongSize => RemoteError::Damaged { key: object, reason: "its size has changed".to_owned() },
        };
        self.read_failed(key, &name, error);
    }

    fn read_failed(&mut self, key: TopicIdPartition, name: &ObjectName, error: RemoteError) {
        if matches!(error, RemoteError::Unavailable(_)) {
            self.defer(key, name.base);
            self.note_failure(error);
        } else if self.pass.is_historic() {
            self.suspects.insert(key, (*name, error));
        } else {
            self.report_lost(key, name, &error);
        }
    }

    /// Raises the alert for a missing or damaged object, unless the offsets of `name` have been deleted since the snapshot.
    fn report_lost(&mut self, key: TopicIdPartition, name: &ObjectName, error: &RemoteError) {
        let parts = &self.manager.parts;
        if let Some(state) = parts.metadata.image().bucket_state(key).filter(|state| !is_expired(state, name)) {
            parts.bucket.report_unreadable(error);
            let is_same_chain = self.evidence.state(key).is_some_and(|judged| judged.generation == state.generation);
            if state.phase == BackupPhase::Uploading && is_same_chain {
                self.broken_backups.insert(key, state.generation);
            }
        }
    }

    fn note_failure(&mut self, error: RemoteError) {
        publish_failure(self.manager, &error);
        self.failure = Some(error);
    }

    /// Each topic gets its own request, because a store may deny a whole request for one of its keys.
    async fn delete_expired(&mut self, page: &[ListedKey]) -> Result<(), ManagerError> {
        let mut by_topic: BTreeMap<Option<TopicId>, (Vec<String>, BTreeSet<TopicIdPartition>, u64)> = BTreeMap::new();
        for listed in page {
            let parsed = parse_key(&listed.key);
            if self.evidence.is_expired(&parsed) && !self.is_spared(&parsed) {
                let partition = match parsed {
                    ParsedKey::Object(key, _) | ParsedKey::Substitute(key, _) => Some(key),
                    ParsedKey::Snapshot(_) | ParsedKey::Probe | ParsedKey::Unknown => None,
                };
                let (keys, partitions, bytes) = by_topic.entry(partition.map(|key| key.topic)).or_default();
                *bytes = bytes.saturating_add(listed.size);
                keys.push(listed.key.clone());
                partitions.extend(partition);
            }
        }
        for (topic, (keys, partitions, bytes)) in by_topic {
            if !self.delete(topic, &keys).await? {
                self.failed_prefixes.extend(partitions.into_iter().map(partition_prefix));
            } else if let Some(cost) = &mut self.manager.progress.lock().history_cost {
                cost.note_deleted(bytes);
            }
        }
        Ok(())
    }

    /// Returns whether the objects are deleted. After its first failure a topic gets no retries for the rest of the round, since
    /// their back-offs would delay all other topics.
    async fn delete(&mut self, topic: Option<TopicId>, keys: &[String]) -> Result<bool, ManagerError> {
        if topic.is_none() {
            wait_for_old_snapshots(self.manager, self.evidence.snapshot.number).await;
        }
        self.manager.check_term(self.term)?;
        let bucket = &self.manager.parts.bucket;
        let outcome = if self.failed_topics.contains(&topic) {
            bucket.delete(keys).await
        } else {
            bucket.with_retries(|| bucket.delete(keys)).await
        };
        if let Err(error) = outcome {
            self.failed_topics.insert(topic);
            self.note_failure(error);
            return Ok(false);
        }
        debug!(count = keys.len(), first = ?keys.first(), "objects deleted");
        Ok(true)
    }
}
