// SPDX-License-Identifier: Apache-2.0
//! The rounds in which the bucket manager lists the bucket and deletes what a snapshot proves to be unneeded.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AlterBackup, AlterBucket, MAX_FORGOTTEN_TOPICS};
use odradek_model::{BackupPhase, ObjectName, Offset, TopicIdPartition};
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::{Evidence, Findings, FullScan, Problem, RoundPlan, ScanStep, is_expired};
use odradek_tiering::keys::{ParsedKey, SNAPSHOT_PREFIX, object_key, parse_key, snapshot_key};
use tokio::sync::watch;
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
const FULL_LISTING_INTERVAL: &str = "remote.log.full.listing.interval.ms";
/// The partitions whose replaced objects are compared at a time, with up to 4 MiB each. A slow partition takes about 20
/// requests in a round, so at 30 ms for each an hour is enough for 20,000 partitions.
const MAX_COMPARED_PARTITIONS: usize = 4;

/// Takes the newest snapshot, waits until it is old enough, runs a round, and starts over.
pub(super) async fn run(manager: &BucketManager, term: Term, mut newest: watch::Receiver<Option<Arc<Uploaded>>>) {
    let parts = &manager.parts;
    while newest.changed().await.is_ok() {
        let snapshot = newest.borrow_and_update().clone();
        let Some(snapshot) = snapshot else { continue };
        let age = Duration::from_millis(parts.clock.monotonic().millis_since(snapshot.at) as u64);
        tokio::time::sleep(parts.settings.time("remote.log.delete.delay.ms").saturating_sub(age)).await;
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
        broken_backups: BTreeMap::new(),
    };
    let listed = round.run(&plan).await;
    let Round { mut findings, failure, .. } = round;
    let outcome = listed.and(failure.map_or(Ok(()), |error| Err(ManagerError::Remote(error))));
    let image = parts.metadata.image();
    findings.drop_obsolete(&image);
    if let Some(first) = findings.sentences(&image, &parts.bucket.full_key(""), 1).pop() {
        warn!(%first, "listing of the bucket found objects that need attention");
    }
    let mut progress = manager.progress.lock();
    if plan != RoundPlan::Full || outcome.is_err() {
        findings.keep(std::mem::take(&mut progress.findings));
    }
    progress.findings = findings;
    outcome.map(|()| progress.rounds.complete(evidence, &plan, started))
}

struct Round<'a> {
    manager: &'a BucketManager,
    term: Term,
    evidence: &'a Evidence,
    findings: Findings,
    /// A failed read or deletion. The round goes on, so that one locked object does not keep all later ones in the bucket.
    failure: Option<RemoteError>,
    /// The generation of each backup with a missing or damaged object.
    broken_backups: BTreeMap<TopicIdPartition, u32>,
}

impl Round<'_> {
    async fn run(&mut self, plan: &RoundPlan) -> Result<(), ManagerError> {
        // This comes first, since the full listing would examine each replaced object with several requests.
        Box::pin(self.delete_replaced()).await?;
        match plan {
            RoundPlan::Full => self.scan_bucket().await?,
            RoundPlan::Expired(prefixes) => self.scan_prefixes(prefixes).await?,
        }
        let parts = &self.manager.parts;
        for (key, generation) in std::mem::take(&mut self.broken_backups) {
            self.manager.check_term(self.term)?;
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
        if !merged.is_empty() {
            // The older snapshots go first, so that a restore cannot choose one whose objects are being deleted.
            self.scan_prefixes(&[SNAPSHOT_PREFIX.to_owned()]).await?;
        }
        for partitions in merged.chunks(MAX_COMPARED_PARTITIONS) {
            let failures = in_parallel(partitions.len(), |index| async move {
                let (key, from) = partitions[index];
                let state = evidence.state(key).expect("the evidence contains its merged partitions");
                match (LiveChain { manager, key, state }).delete_replaced(term, from).await {
                    Err(ManagerError::Remote(error)) => {
                        Ok(state.objects.map(|objects| (key, objects.head.name, error)))
                    }
                    outcome => outcome.map(|()| None),
                }
            });
            for (key, head, error) in failures.await?.into_iter().flatten() {
                self.read_failed(key, &head, error);
            }
        }
        Ok(())
    }

    async fn scan_prefixes(&mut self, prefixes: &[String]) -> Result<(), ManagerError> {
        for prefix in prefixes {
            match self.scan_prefix(prefix).await {
                // The store may refuse only this prefix. During an outage, the listing of the snapshots ends the round.
                Err(ManagerError::Remote(error)) => {
                    list_and_check(&self.manager.parts, None).await?;
                    self.failure = Some(error);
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
                            self.take_step(key, step).await?;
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
                Ok(Verdict::Duplicate) => self.delete(&[object_key(key, &name)]).await?,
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
            self.failure = Some(error);
        } else if let Some(state) = parts.metadata.image().bucket_state(key).filter(|state| !is_expired(state, name)) {
            parts.bucket.report_unreadable(&error);
            let is_same_chain = self.evidence.state(key).is_some_and(|judged| judged.generation == state.generation);
            if state.phase == BackupPhase::Uploading && is_same_chain {
                self.broken_backups.insert(key, state.generation);
            }
        }
    }

    async fn delete_expired(&mut self, page: &[ListedKey]) -> Result<(), ManagerError> {
        let mut keys = Vec::new();
        for listed in page {
            if self.evidence.is_expired(&parse_key(&listed.key)) {
                keys.push(listed.key.clone());
            }
        }
        if keys.is_empty() { Ok(()) } else { self.delete(&keys).await }
    }

    async fn delete(&mut self, keys: &[String]) -> Result<(), ManagerError> {
        self.manager.check_term(self.term)?;
        let parts = &self.manager.parts;
        match parts.bucket.with_retries(|| parts.bucket.delete(keys)).await {
            Ok(()) => debug!(count = keys.len(), first = ?keys.first(), "objects deleted"),
            Err(error) => self.failure = Some(error),
        }
        Ok(())
    }
}
