// SPDX-License-Identifier: Apache-2.0
//! The rounds in which the bucket manager lists the bucket and deletes what a snapshot proves to be unneeded.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AlterBackup, AlterBucket, MAX_FORGOTTEN_TOPICS};
use odradek_model::{BackupPhase, ObjectName, Offset, TopicId, TopicIdPartition};
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::{Evidence, Findings, FullScan, Problem, RoundPlan, ScanStep, is_expired};
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix, snapshot_key};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::orphans::{LiveChain, Verdict};
use super::requests::{Listing, alter_backup_fully, execute};
use super::snapshots::{Uploaded, list_and_check};
use super::{BucketManager, ManagerError, Term};
use crate::backups::parallel::in_parallel;
use crate::bucket::{ListedKey, RemoteError};
use crate::fallback;

/// What the status says that the controller cannot do.
pub(super) const WORK: &str = "delete unneeded objects";
const DELETE_DELAY: &str = "remote.log.delete.delay.ms";
const FULL_LISTING_INTERVAL: &str = "remote.log.full.listing.interval.ms";
/// The partitions whose replaced objects are compared at a time, with up to 4 MiB each. A slow partition takes about 20
/// requests in a round, so at 30 ms for each an hour is enough for 20,000 partitions.
const MAX_COMPARED_PARTITIONS: usize = 4;
/// How long a partition is compared before the next one has its turn. That is about 160 requests at 30 ms, so the five requests
/// with which a turn begins cost little.
const TURN: Duration = Duration::from_secs(5);

/// Takes the newest snapshot, waits until it is old enough, runs a round, and starts over.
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
    let evidence = live.as_ref().unwrap_or(&snapshot.evidence);
    let started = parts.clock.monotonic();
    let plan = manager.progress.lock().rounds.plan(evidence, started, parts.settings.number(FULL_LISTING_INTERVAL));
    let mut round = Round {
        manager,
        term,
        evidence,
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
    let earlier = std::mem::take(&mut progress.findings);
    if plan.is_full && listed.is_ok() {
        findings.keep_unexamined(earlier, |key| progress.comparisons.contains(key));
    } else {
        findings.keep(earlier);
    }
    progress.findings = findings;
    listed?;
    progress.rounds.complete(evidence, &plan, started, failed_prefixes);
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
    evidence: &'a Evidence,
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
        // Expired objects need no comparison, so they wait for none. The older snapshots go first, so that a restore cannot
        // choose one whose objects are being deleted.
        self.scan_prefixes(&plan.prefixes).await?;
        // This precedes the full listing, which would examine each replaced object with several requests.
        Box::pin(self.delete_replaced()).await?;
        if plan.is_full {
            self.scan_bucket().await?;
        }
        let parts = &self.manager.parts;
        for (key, generation) in std::mem::take(&mut self.broken_backups) {
            self.manager.check_term(self.term)?;
            self.manager.progress.lock().note_lost_backup(&parts.metadata.image(), Some(key.topic));
            alter_backup_fully(parts, AlterBackup::Reset { key, generation, highest_listed: generation }).await?;
            warn!(topic_id = %key.topic, partition = key.partition, "backup has lost an object; starting over");
        }
        Ok(())
    }

    async fn delete_replaced(&mut self) -> Result<(), ManagerError> {
        let (manager, term) = (self.manager, self.term);
        let is_early = manager.planted.has(PlantedBug::DeletesMergedInputsEarly);
        let live = is_early.then(|| Evidence::new(&manager.parts.metadata.image(), self.evidence.snapshot));
        let evidence = live.as_ref().unwrap_or(self.evidence);
        let merged = manager.progress.lock().rounds.merged_partitions(evidence);
        for (key, from) in merged {
            self.defer(key, from);
        }
        let (started, budget) = (Instant::now(), self.budget);
        let next_turn = || manager.progress.lock().comparisons.pop();
        let failures = in_parallel(MAX_COMPARED_PARTITIONS, |_| async move {
            // A partition that fails stays out of the queue until the comparisons of this round have ended.
            let mut failures = Vec::new();
            while started.elapsed() < budget
                && let Some((key, from)) = next_turn()
            {
                let Some(state) = evidence.state(key) else { continue };
                let from = from.max(state.log_start.0);
                let Some(objects) = state.objects.filter(|_| from < state.tiered_end()) else { continue };
                match (LiveChain { manager, key, state }).delete_replaced(term, from, TURN).await {
                    Ok(Some(next)) => manager.progress.lock().comparisons.push(key, next),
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
        while let Some(page) = listing.next_page().await? {
            self.delete_expired(&page).await?;
            for listed in page {
                match parse_key(&listed.key) {
                    ParsedKey::Object(key, name) => {
                        self.findings.add_if_unknown(&parts.metadata.image(), key);
                        for step in scan.visit(key, name, listed.size) {
                            self.take_or_defer_step(key, step).await?;
                        }
                    }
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
        if self.examination_time >= self.budget || self.manager.progress.lock().comparisons.contains(key) {
            self.defer(key, name.base);
            return Ok(());
        }
        let started = Instant::now();
        self.take_step(key, step).await?;
        self.examination_time += started.elapsed();
        Ok(())
    }

    fn defer(&self, key: TopicIdPartition, from: Offset) {
        self.manager.progress.lock().comparisons.push(key, from);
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

    /// Whether replicas have uploaded substitutes for the unreadable objects from `offset` on.
    async fn is_replaced(&self, key: TopicIdPartition, offset: Offset) -> bool {
        let Some(state) = self.evidence.state(key).filter(|state| state.phase.is_tiered()) else { return false };
        let (bucket, offset) = (&*self.manager.parts.bucket, offset.max(state.log_start.0));
        bucket.with_retries(|| Box::pin(fallback::is_loss_replaced(bucket, key, state, offset))).await == Ok(true)
    }

    fn report(&mut self, key: TopicIdPartition, name: ObjectName, problem: Problem) {
        self.findings.add(key, name, problem);
        let object = self.manager.parts.bucket.full_key(&object_key(key, &name));
        let error = match problem {
            Problem::KeptOrphan => return,
            Problem::Missing => RemoteError::Missing { key: object },
            Problem::WrongSize => RemoteError::Damaged { key: object, reason: "its size has changed".to_owned() },
        };
        self.read_failed(key, &name, error);
    }

    /// Raises the alert for a missing or damaged object, unless the offsets of `name` have been deleted since the snapshot.
    fn read_failed(&mut self, key: TopicIdPartition, name: &ObjectName, error: RemoteError) {
        let parts = &self.manager.parts;
        if matches!(error, RemoteError::Unavailable(_)) {
            self.defer(key, name.base);
            self.note_failure(error);
        } else if let Some(state) = parts.metadata.image().bucket_state(key).filter(|state| !is_expired(state, name)) {
            parts.bucket.report_unreadable(&error);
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
        let mut by_topic: BTreeMap<Option<TopicId>, (Vec<String>, BTreeSet<TopicIdPartition>)> = BTreeMap::new();
        for listed in page {
            let parsed = parse_key(&listed.key);
            if self.evidence.is_expired(&parsed) {
                let partition = match parsed {
                    ParsedKey::Object(key, _) | ParsedKey::Substitute(key, _) => Some(key),
                    ParsedKey::Snapshot(_) | ParsedKey::Probe | ParsedKey::Unknown => None,
                };
                let (keys, partitions) = by_topic.entry(partition.map(|key| key.topic)).or_default();
                keys.push(listed.key.clone());
                partitions.extend(partition);
            }
        }
        for (topic, (keys, partitions)) in by_topic {
            if !self.delete(topic, &keys).await? {
                self.failed_prefixes.extend(partitions.into_iter().map(partition_prefix));
            }
        }
        Ok(())
    }

    /// Returns whether the objects are deleted. After its first failure a topic gets no retries for the rest of the round, since
    /// their back-offs would delay all other topics.
    async fn delete(&mut self, topic: Option<TopicId>, keys: &[String]) -> Result<bool, ManagerError> {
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
