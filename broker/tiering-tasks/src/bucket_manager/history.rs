// SPDX-License-Identifier: Apache-2.0
//! The rounds of a cluster with backups, which judge by cuts that they read back from the bucket (docs/protocol/backup.md, "History").
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::BrokerSettings;
use odradek_model::{BACKUP_HISTORY, MonotonicTime, SPARSE_HISTORY, SnapshotName};
use odradek_platform::threads::on_blocking_thread;
use odradek_tiering::bucket_manager::{
    AgedSnapshot, Evidence, HistoryCost, HistorySettings, KeptSnapshots, MAX_HISTORY_SNAPSHOTS, Rounds,
    SNAPSHOT_HEADER_BYTES, decode_cut, decode_snapshot, decode_snapshot_header, max_snapshot_bytes, snapshot_format,
};
use odradek_tiering::keys::{ParsedKey, SNAPSHOT_PREFIX, parse_key, snapshot_key};
use tokio::sync::watch;
use tracing::warn;

use super::deletions::{DELETE_DELAY, FULL_LISTING_INTERVAL, Pass, Track, WORK, run_pass};
use super::requests::Listing;
use super::snapshots::{Uploaded, interval, list_and_check};
use super::{BucketManager, ManagerError, Term};
use crate::bucket::RemoteError;
use crate::parallel::in_parallel;

/// The number of snapshots in one deletion, which is the limit of S3, and in one batch of reads.
const BATCH_SNAPSHOTS: usize = 1000;
/// What the status says that the controller cannot do if the bucket contains too many snapshots.
const TRACKING: &str = "keep track of the whole history";

/// Runs a round after the term's first snapshot, since the term may be shorter than the delay, and then one in each delay.
pub(super) async fn run(manager: &BucketManager, term: Term, mut uploads: watch::Receiver<Option<Arc<Uploaded>>>) {
    let parts = &manager.parts;
    let mut keeper = Keeper { manager, term, cuts: BTreeMap::new(), measured_at: None };
    let mut is_first = true;
    while uploads.changed().await.is_ok() {
        let started = tokio::time::Instant::now();
        // All deletions up to the check judge by older metadata, so they cannot make an object of these chains look lost.
        let current = Evidence::new(&parts.metadata.image(), SnapshotName { number: 0, id: 0 });
        if std::mem::take(&mut is_first) {
            manager.record_outcome(WORK, Box::pin(keeper.run_round()).await);
            manager.refresh_status();
        }
        tokio::time::sleep(parts.settings.time(DELETE_DELAY).saturating_sub(started.elapsed())).await;
        let checked = Box::pin(keeper.check(&current)).await;
        drop(current);
        manager.record_outcome(WORK, Box::pin(keeper.run_round()).await.and(checked));
        manager.refresh_status();
    }
}

struct Keeper<'a> {
    manager: &'a BucketManager,
    term: Term,
    /// The cuts by which the last round has judged: at most the first dense one, the oldest one, and the two newest sparse ones.
    cuts: BTreeMap<SnapshotName, Arc<Evidence>>,
    /// When the last listing for the cost began.
    measured_at: Option<MonotonicTime>,
}

impl Keeper<'_> {
    /// Looks for lost objects in the current chains, if a full listing is due.
    async fn check(&self, current: &Evidence) -> Result<(), ManagerError> {
        list_and_check(&self.manager.parts, None).await?;
        self.manager.check_term(self.term)?;
        run_pass(self.manager, self.term, Pass::Check, current, &[]).await
    }

    async fn run_round(&mut self) -> Result<(), ManagerError> {
        self.read_headers().await?;
        let deleted = Box::pin(self.delete_unneeded()).await;
        deleted.and(self.measure().await)
    }

    async fn delete_unneeded(&mut self) -> Result<(), ManagerError> {
        let Some(kept) = self.choose().await? else { return Ok(()) };
        // No object goes before its snapshots, since a restore, the status and later rounds all trust a snapshot that exists.
        self.delete_snapshots(&kept).await?;
        let cut = |snapshot: AgedSnapshot| Arc::clone(&self.cuts[&snapshot.name]);
        let sparse: Vec<_> = kept.newest_sparse().into_iter().map(cut).collect();
        let passes = [
            (Pass::Oldest, kept.oldest(), &[][..]),
            (Pass::Dense, (!sparse.is_empty()).then_some(kept.dense), &sparse[..]),
        ];
        let (mut outcome, mut lag_bytes) = (Ok(()), 0);
        for (pass, judged, spared) in passes {
            let Some(evidence) = judged.map(cut) else {
                self.manager.progress.lock().tracks.remove(&pass);
                continue;
            };
            self.manager.progress.lock().tracks.entry(pass).or_insert_with(|| Track::new(Rounds::since(&evidence)));
            outcome = outcome.and(Box::pin(run_pass(self.manager, self.term, pass, &evidence, spared)).await);
            lag_bytes = self.manager.progress.lock().track(pass).rounds.overdue_bytes(&evidence).max(lag_bytes);
        }
        self.manager.progress.lock().delete_lag_bytes = lag_bytes;
        outcome
    }

    /// Lists the snapshots, and reads the headers that this term does not know.
    async fn read_headers(&self) -> Result<(), ManagerError> {
        let (manager, parts) = (self.manager, &self.manager.parts);
        let uploading_number = parts.metadata.image().bucket().highest_number();
        let (mut listing, mut sizes) = (Listing::new(parts, SNAPSHOT_PREFIX), BTreeMap::new());
        while sizes.len() < MAX_HISTORY_SNAPSHOTS
            && let Some(page) = listing.next_page().await?
        {
            for listed in page {
                if let ParsedKey::Snapshot(name) = parse_key(&listed.key) {
                    sizes.insert(name, listed.size);
                }
            }
        }
        // This listing is the later one, so a foreign snapshot in the first one ends the term here.
        list_and_check(parts, None).await?;
        manager.check_term(self.term)?;
        let excess = (sizes.len() >= MAX_HISTORY_SNAPSHOTS).then(|| {
            ManagerError::Other(format!(
                "the bucket contains {MAX_HISTORY_SNAPSHOTS} snapshots or more; shorten {BACKUP_HISTORY}, and use \
                 {SPARSE_HISTORY} for longer times"
            ))
        });
        manager.record_outcome(TRACKING, excess.map_or(Ok(()), Err));
        manager.progress.lock().history.note_listing(&sizes, uploading_number);
        let unread = manager.progress.lock().history.unread();
        for batch in unread.chunks(BATCH_SNAPSHOTS) {
            in_parallel(batch.len(), |index| async move {
                let (name, size) = batch[index];
                let (key, length) = (snapshot_key(name), size.min(SNAPSHOT_HEADER_BYTES as u64));
                let read = parts.bucket.with_retries(|| parts.bucket.get(&key, 0..length)).await;
                let history = &mut manager.progress.lock().history;
                match read {
                    Ok(bytes) => history.note_header(name, decode_snapshot_header(&bytes).ok()),
                    Err(RemoteError::Damaged { .. }) => history.note_header(name, None),
                    Err(RemoteError::Missing { .. }) => history.forget(name),
                    Err(error @ RemoteError::Unavailable(_)) => return Err(error),
                }
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Lists the bucket for the cost of the history, as often as for lost objects.
    async fn measure(&mut self) -> Result<(), ManagerError> {
        let parts = &self.manager.parts;
        let (now, interval_ms) = (parts.clock.monotonic(), parts.settings.number(FULL_LISTING_INTERVAL));
        if self.measured_at.is_some_and(|last| now.millis_since(last) < interval_ms) {
            return Ok(());
        }
        let image = parts.metadata.image();
        let (mut cost, mut listing) = (HistoryCost::new(&image), Listing::new(parts, ""));
        while let Some(page) = listing.next_page().await? {
            for listed in page {
                if let ParsedKey::Object(key, name) = parse_key(&listed.key) {
                    cost.visit(&image, key, &name, listed.size);
                }
            }
        }
        (self.manager.progress.lock().history_cost, self.measured_at) = (Some(cost), Some(now));
        Ok(())
    }

    /// Chooses the snapshots to keep, and reads the cuts that the round needs. Each repetition has ruled out a damaged snapshot.
    async fn choose(&mut self) -> Result<Option<KeptSnapshots>, ManagerError> {
        let (manager, parts) = (self.manager, &self.manager.parts);
        let (id, delay_ms) = (parts.id, parts.settings.number(DELETE_DELAY));
        'choice: loop {
            let (image, interval_ms) = (parts.metadata.image(), interval(parts).as_millis() as i64);
            let line = manager.progress.lock().history.own_line(&image, parts.clock.now_ms(), interval_ms);
            // A shorter history only counts once a snapshot has shown it for the delay. So readers can finish, and a mistake can be undone.
            let Some(settled) = line.iter().rfind(|snapshot| snapshot.age_ms >= delay_ms) else { return Ok(None) };
            let decode = move |bytes: &[u8]| -> Result<HistorySettings, String> {
                Ok(HistorySettings::new(&BrokerSettings::default(), &decode_snapshot(bytes)?, id))
            };
            let Some(earlier) = self.read(settled, decode).await? else { continue };
            let settings = [earlier, HistorySettings::new(&parts.settings, &parts.metadata.image(), id)];
            let Some(kept) = manager.progress.lock().history.choose(&line, &settings, delay_ms) else {
                return Ok(None);
            };
            let needed: Vec<_> = kept.newest_sparse().into_iter().chain(kept.oldest()).chain([kept.dense]).collect();
            self.cuts.retain(|name, _| needed.iter().any(|snapshot| snapshot.name == *name));
            for snapshot in &needed {
                let name = snapshot.name;
                if self.cuts.contains_key(&name) {
                    continue;
                }
                let decode = move |bytes: &[u8]| -> Result<Evidence, String> {
                    Ok(Evidence::new(&decode_cut(bytes)?.ok_or("it has no cut")?.image, name))
                };
                let Some(evidence) = self.read(snapshot, decode).await? else { continue 'choice };
                self.cuts.insert(name, Arc::new(evidence));
            }
            return Ok(Some(kept));
        }
    }

    /// Reads and decodes a snapshot. Returns `None`, and rules the snapshot out, if its checksum is wrong.
    async fn read<T: Send + 'static>(
        &self,
        snapshot: &AgedSnapshot,
        decode: impl FnOnce(&[u8]) -> Result<T, String> + Send + 'static,
    ) -> Result<Option<T>, ManagerError> {
        let (parts, key) = (&self.manager.parts, snapshot_key(snapshot.name));
        let full_key = parts.bucket.full_key(&key);
        let unusable = |reason: &str| {
            ManagerError::Other(format!("cannot use {full_key}: {reason}; delete it if you do not need its moment"))
        };
        if snapshot.size > max_snapshot_bytes(&parts.metadata.image(), parts.id) {
            return Err(unusable("it is too large for this broker's memory"));
        }
        let bytes: Bytes = parts.bucket.with_retries(|| parts.bucket.get(&key, 0..snapshot.size)).await?;
        let decoded = on_blocking_thread(move || snapshot_format(&bytes).map(|_| decode(&bytes))).await;
        if decoded.is_none() {
            warn!(key = full_key, "snapshot is damaged; its moment cannot be restored");
            self.manager.progress.lock().history.note_header(snapshot.name, None);
        }
        decoded.transpose().map_err(|reason| unusable(&reason))
    }

    async fn delete_snapshots(&self, kept: &KeptSnapshots) -> Result<(), ManagerError> {
        let bucket = &self.manager.parts.bucket;
        for names in kept.expired.chunks(BATCH_SNAPSHOTS) {
            let keys: Vec<_> = names.iter().copied().map(snapshot_key).collect();
            super::restores::wait_for_old_snapshots(self.manager, kept.dense.name.number).await;
            self.manager.check_term(self.term)?;
            bucket.with_retries(|| bucket.delete(&keys)).await?;
            let history = &mut self.manager.progress.lock().history;
            for name in names {
                history.forget(*name);
            }
        }
        Ok(())
    }
}
