// SPDX-License-Identifier: Apache-2.0
//! Writes rows to plain files by date and hour, each offset exactly once (`docs/protocol/tables.md`, "Plain files").
//!
//! Files are first *staged* where readers do not look. A *claim* with the next sequence number then names them together with
//! the new position, and only one writer can create it. Any writer *completes* the newest claim by copying its staged files
//! to their final names, and must do so before it creates the next claim.

use std::collections::BTreeSet;
use std::sync::Arc;

use jiff::SignedDuration;
use odradek_capture_columns::{Columns, Rows};
use odradek_capture_iceberg::{BoxFuture, Environment, Error, Outcome, Position, Storage, topic_directory};
use odradek_objects::{MAX_DELETE_KEYS, MAX_PAGE_ITEMS, StoreErrorKind};
use serde::{Deserialize, Serialize};

use super::port::{Sink, Summary};
use crate::buffers::Period;
use crate::errors::{stopped, unavailable};
use crate::options::{FileFormat, TableOptions};
use crate::planted::{Planted, PlantedBug};

const HOUR_MS: i64 = 60 * 60 * 1000;
/// The format of claims. A writer rejects any other.
const VERSION: u32 = 1;
/// A position takes 200 bytes for each partition, and a schema at most a few hundred bytes for each of 1,000 columns.
const MAX_CLAIM_BYTES: usize = 16 << 20;
/// The digits of any number.
const MAX_MARKER_BYTES: usize = 20;
/// The most claims, or staged files, of a topic. Each commit deletes all but a few hundred.
const MAX_LISTED_KEYS: usize = 100_000;

/// The number of a claim. The first one is 1.
type Sequence = u64;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Claim {
    version: u32,
    /// The extension of the files, which tells their format.
    extension: String,
    position: Position,
    /// Stored so that a field keeps its column's name and type after a restart.
    columns: Columns,
    files: Vec<ClaimedFile>,
    summary: Summary,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ClaimedFile {
    /// The name below the topic's staged files. It begins with the sequence number, and is otherwise random.
    staged: String,
    /// The final name below the topic's directory.
    name: String,
}

pub(super) struct PlainFiles {
    storage: Storage,
    format: FileFormat,
    environment: Arc<dyn Environment>,
    /// The topic's name as a segment of a key.
    directory: String,
    kept_claims: u64,
    /// The last claim that is known to be complete, or 0.
    sequence: Sequence,
    position: Option<Position>,
    columns: Columns,
    /// The staged files for the next claim.
    files: Vec<ClaimedFile>,
    is_outdated: bool,
    planted: Planted,
}

impl PlainFiles {
    pub(super) async fn open(
        storage: Storage,
        format: FileFormat,
        options: &TableOptions,
        environment: Arc<dyn Environment>,
        planted: Planted,
    ) -> Result<Self, Error> {
        let mut sink = Self {
            storage,
            format,
            environment,
            directory: topic_directory(options.topic.as_str()),
            kept_claims: options.limits.kept_claims.max(1),
            sequence: 0,
            position: None,
            columns: Columns::for_files(),
            files: Vec::new(),
            is_outdated: false,
            planted,
        };
        // A claim exists before its files do, so a file that is seen before the claims are listed proves that they were lost.
        let (has_files, published) = (sink.has_files().await?, sink.read_marker().await?);
        let newest = sink.list_claims().await?.last().copied();
        if published > newest.unwrap_or(0) {
            return Err(sink.older_claims(published, newest.unwrap_or(0)));
        }
        let Some(newest) = newest else {
            return if has_files { Err(sink.lost_claims()) } else { Ok(sink) };
        };
        let key = sink.claim_key(newest);
        let url = format!("{}/{key}", sink.storage.url);
        let damaged = |reason: String| stopped(format!("the claim {url} cannot be read: {reason}"));
        let content = sink.storage.store.get(&key, MAX_CLAIM_BYTES).await?;
        let claim: Claim = serde_json::from_slice(&content).map_err(|error| damaged(error.to_string()))?;
        if claim.version != VERSION {
            return Err(damaged(format!("it has format version {}; use a newer release", claim.version)));
        }
        // Otherwise two captures would share the position, and each format would get only some of the records.
        if claim.extension != sink.extension() {
            return Err(stopped(format!(
                "{} contains .{} files, so it cannot get .{} files; choose another --storage for this format",
                sink.location(),
                claim.extension,
                sink.extension()
            )));
        }
        if !planted.has(PlantedBug::ClaimNotCompleted) && !sink.complete(newest, &claim.files).await? {
            return Err(unavailable("another writer has committed meanwhile"));
        }
        (sink.sequence, sink.position, sink.columns) = (newest, Some(claim.position), claim.columns);
        Ok(sink)
    }

    fn extension(&self) -> &'static str {
        match self.format {
            FileFormat::Parquet => "parquet",
            FileFormat::JsonLines => "jsonl.gz",
        }
    }

    async fn has_files(&self) -> Result<bool, Error> {
        let (prefix, dates) = (format!("{}/", self.directory), format!("{}/date=", self.directory));
        let page = self.storage.store.list(&prefix, Some(&dates), 1).await?;
        Ok(page.items.iter().any(|item| item.key.starts_with(&dates)))
    }

    /// Starting again would repeat records, and would overwrite the files with the same sequence numbers.
    fn lost_claims(&self) -> Error {
        stopped(format!(
            "{} contains files, but {}/{} has no claim that says which records they contain; restore the newest claim, \
             or move those files away to read the topic again",
            self.location(),
            self.storage.url,
            self.claims_prefix()
        ))
    }

    /// The *marker* is stored beside the visible files, and so outlasts a restore of the claims. A late write can only lower it.
    fn marker_key(&self) -> String {
        format!("{}/_last-claim", self.directory)
    }

    /// The number of a claim that a writer has begun to publish, or 0.
    async fn read_marker(&self) -> Result<Sequence, Error> {
        let key = self.marker_key();
        match self.storage.store.get(&key, MAX_MARKER_BYTES).await {
            Ok(content) => String::from_utf8_lossy(&content).parse().map_err(|_| {
                stopped(format!("{}/{key} does not contain the number of a claim; delete it", self.storage.url))
            }),
            Err(error) if error.kind == StoreErrorKind::NotFound => Ok(0),
            Err(error) => Err(error.into()),
        }
    }

    /// Continuing would repeat records, and would overwrite the files of the missing claims.
    fn older_claims(&self, published: Sequence, newest: Sequence) -> Error {
        let url = &self.storage.url;
        stopped(format!(
            "the files of claim {published} have been published, but {url}/{} is missing; restore that claim, or write the \
             newer records again: move away all files whose names begin with a number above {newest}, and delete {url}/{}",
            self.claim_key(published),
            self.marker_key()
        ))
    }

    fn claims_prefix(&self) -> String {
        format!("_positions/{}/claims/", self.directory)
    }

    fn staged_prefix(&self) -> String {
        format!("_positions/{}/staged/", self.directory)
    }

    fn claim_key(&self, sequence: Sequence) -> String {
        format!("{}{sequence:012}", self.claims_prefix())
    }

    /// The names of all objects below the prefix.
    async fn list(&self, prefix: &str) -> Result<BTreeSet<String>, Error> {
        let (mut names, mut last) = (BTreeSet::new(), None);
        while names.len() <= MAX_LISTED_KEYS {
            let page = self.storage.store.list(prefix, last.as_deref(), MAX_PAGE_ITEMS).await?;
            names.extend(page.items.iter().filter_map(|item| item.key.strip_prefix(prefix)).map(str::to_owned));
            if !page.has_more {
                return Ok(names);
            }
            last = page.items.into_iter().next_back().map(|item| item.key);
        }
        let url = &self.storage.url;
        Err(stopped(format!(
            "{url}/{prefix} contains more than {MAX_LISTED_KEYS} objects; remove those of other programs"
        )))
    }

    async fn list_claims(&self) -> Result<BTreeSet<Sequence>, Error> {
        Ok(self.list(&self.claims_prefix()).await?.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Publishes the files of a claim that has been read or created before this call. Returns false, and does nothing, unless
    /// it is the newest claim. An older claim is either complete, or a late writer has created it again after its deletion.
    async fn complete(&self, sequence: Sequence, files: &[ClaimedFile]) -> Result<bool, Error> {
        let Storage { store, url } = &self.storage;
        let claims = self.list_claims().await?;
        if claims.last() != Some(&sequence) && !self.planted.has(PlantedBug::ClaimNotChecked) {
            return Ok(false);
        }
        let prefix = self.staged_prefix();
        let staged = self.list(&prefix).await?;
        // A staged file is deleted only after its copy, so a file that a user has moved away does not come back.
        let pending: Vec<_> = files.iter().filter(|file| staged.contains(&file.staged)).collect();
        if !pending.is_empty() && !self.planted.has(PlantedBug::NoMarker) {
            store.put(&self.marker_key(), vec![sequence.to_string().into()]).await?;
        }
        for file in pending {
            let (from, to) = (format!("{prefix}{}", file.staged), format!("{}/{}", self.directory, file.name));
            store.copy(url, &from, &to).await?;
        }
        // Files that were staged for this claim or an earlier one have now been published, or their writer has lost the race.
        let claim_of = |name: &str| name.split('-').next()?.parse::<Sequence>().ok();
        let used = staged.iter().filter(|name| claim_of(name).is_some_and(|claim| claim <= sequence));
        let old = claims.iter().filter(|claim| sequence.saturating_sub(**claim) >= self.kept_claims);
        let keys: Vec<String> =
            used.map(|name| format!("{prefix}{name}")).chain(old.map(|claim| self.claim_key(*claim))).collect();
        for chunk in keys.chunks(MAX_DELETE_KEYS) {
            store.delete(chunk).await?;
        }
        Ok(true)
    }
}

impl Sink for PlainFiles {
    fn location(&self) -> String {
        format!("{}/{}", self.storage.url, self.directory)
    }

    fn period_ms(&self) -> Option<i64> {
        Some(HOUR_MS)
    }

    fn position(&self) -> Option<&Position> {
        self.position.as_ref()
    }

    fn last_restart(&self) -> Result<Option<Position>, Error> {
        Ok(None)
    }

    fn columns(&self) -> &Columns {
        &self.columns
    }

    /// The columns are stored in the same claim as the first files that use them.
    fn widen(&mut self, wider: Columns) -> BoxFuture<'_, Result<(), Error>> {
        self.columns = wider;
        Box::pin(async { Ok(()) })
    }

    fn write(&mut self, hour: Period, rows: Rows) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let (extension, columns) = (self.extension(), &self.columns);
            let content = match self.format {
                FileFormat::Parquet => rows.to_parquet(columns).map(|file| file.bytes),
                FileFormat::JsonLines => rows.to_json_lines(columns),
            };
            let content = content.map_err(|error| stopped(error.to_string()))?;
            drop(rows);
            let time = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0).saturating_add(SignedDuration::from_hours(hour));
            let (sequence, index) = (self.sequence + 1, self.files.len());
            let file = ClaimedFile {
                staged: format!("{sequence:012}-{:016x}{:016x}", self.environment.random(), self.environment.random()),
                name: format!("date={}/hour={:02}/{sequence:012}-{index:03}.{extension}", time.date(), time.hour()),
            };
            self.storage.store.put(&format!("{}{}", self.staged_prefix(), file.staged), vec![content]).await?;
            self.files.push(file);
            Ok(())
        })
    }

    fn commit<'a>(&'a mut self, to: &'a Position, summary: &'a Summary) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            let claim = Claim {
                version: VERSION,
                extension: self.extension().to_owned(),
                position: to.clone(),
                columns: self.columns.clone(),
                files: self.files.clone(),
                summary: summary.clone(),
            };
            let (sequence, content) = (self.sequence + 1, serde_json::to_vec(&claim).expect("a claim is JSON"));
            if content.len() > MAX_CLAIM_BYTES {
                return Err(stopped("the topic has too many partitions, or too long field names, for plain files"));
            }
            let is_created = self.storage.store.create(&self.claim_key(sequence), content.into()).await?;
            if !is_created || !self.complete(sequence, &claim.files).await? {
                return Ok(Outcome::Outdated);
            }
            (self.sequence, self.position) = (sequence, Some(claim.position));
            self.files.clear();
            Ok(Outcome::Committed)
        })
    }

    fn merges_files(&self) -> bool {
        false
    }

    /// Notices the claim of another writer, which may have died before it completed it.
    fn maintain(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.is_outdated = self.list_claims().await?.last().copied().unwrap_or(0) != self.sequence;
            Ok(())
        })
    }

    fn is_outdated(&self) -> bool {
        self.is_outdated
    }
}
