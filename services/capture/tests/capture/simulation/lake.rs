// SPDX-License-Identifier: Apache-2.0
//! The objects in the store and the table's current metadata. Each change of them is checked at once.
//!
//! Metadata and manifests are decoded with the product's code, which other tests compare with real readers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use odradek_capture_iceberg::{DataFile, Entry, Snapshot, TableMetadata, parse_manifest, parse_manifest_list};
use serde_json::Value as Json;

use super::checker::{Checker, Content};
use super::journal::{DAY_MS, Violation};
use super::profile::Target;
use super::rows::{self, Row};
use super::topic::NAME;

pub(super) const URL: &str = "s3://lake/shop";
const HOUR_MS: i64 = 3_600_000;

pub(super) fn key_of(url: &str) -> &str {
    &url[URL.len() + 1..]
}

/// A snapshot as it was when it was committed.
#[derive(Default)]
pub(super) struct Version {
    /// Its list, manifests, data files and delete files.
    pub(super) keys: BTreeSet<String>,
    pub(super) files: Vec<DataFile>,
    pub(super) delete_files: Vec<DataFile>,
    /// The URL of the data file and the position of each deleted row.
    pub(super) deletes: BTreeSet<(String, u32)>,
    pub(super) content: Content,
    /// The position in its summary.
    position: Option<String>,
}

#[derive(Default)]
pub(super) struct Lake {
    pub(super) objects: BTreeMap<String, Bytes>,
    pub(super) table: Option<TableMetadata>,
    /// The number of the table's versions, or of the newest claim.
    pub(super) commits: u64,
    /// By the URL of the manifest list, because all attempts of a commit use the same snapshot id.
    pub(super) snapshots: BTreeMap<String, Version>,
    /// The live files of each manifest, and the rows of each data file, by their URLs.
    manifests: BTreeMap<String, Vec<DataFile>>,
    rows: BTreeMap<String, Arc<[Row]>>,
    /// The content of each delete file, by its URL.
    pub(super) deletes: BTreeMap<String, Vec<(String, u32)>>,
    /// Whether the table has had at least as many rows at an earlier position as at a later one.
    pub(super) has_ambiguous_rows: bool,
    /// The first claim of plain files, as an old backup has it.
    pub(super) first_claim: Option<(String, Bytes)>,
    /// What readers of plain files see.
    plain: Content,
}

impl Lake {
    pub(super) fn current(&self) -> Option<&Version> {
        self.snapshots.get(&self.table.as_ref()?.current_snapshot()?.manifest_list)
    }

    pub(super) fn content(&self) -> &Content {
        self.current().map_or(&self.plain, |version| &version.content)
    }

    pub(super) fn has_current_hint(&self) -> bool {
        let hint = self.objects.get(&format!("{NAME}/metadata/version-hint.text"));
        hint.is_some_and(|hint| *hint == self.commits.to_string())
    }

    pub(super) fn put(&mut self, checker: &mut Checker<'_>, key: &str, content: &Bytes) {
        let old = self.objects.insert(key.to_owned(), content.clone());
        if let Some(old) = old {
            if old != content && !key.ends_with("version-hint.text") && !key.ends_with("_last-claim") {
                checker.journal.fail(Violation::MissingFile, format!("{key} was overwritten"));
            }
            return;
        }
        let version = key.rsplit_once("/v").and_then(|(_, name)| name.strip_suffix(".metadata.json"));
        let claim = key.split_once("/claims/").map(|(_, sequence)| sequence);
        if let Some(number) = version.or(claim).map(|number| number.parse::<u64>().expect("a number")) {
            let json: Json = serde_json::from_slice(content).expect("JSON");
            if number <= self.commits {
                checker
                    .journal
                    .count(if claim.is_some() { "old claim created again" } else { "old version created again" }, key);
            } else if claim.is_some() {
                self.first_claim.get_or_insert_with(|| (key.to_owned(), content.clone()));
                self.add_claim(checker, &json);
            } else {
                self.set_table(checker, TableMetadata::from_json(NAME, json).expect("valid metadata"));
            }
        } else if let Some((_, path)) = key.split_once("/date=") {
            let (rows, start_ms) = (rows::read(key, content), rows::milliseconds(&path[..18].replace("/hour=", "T")));
            checker.check_rows(&rows, &(start_ms..start_ms + HOUR_MS), None);
            checker.add_rows(&mut self.plain, &rows);
        }
    }

    /// The files of the previous claim must be visible by now.
    fn add_claim(&mut self, checker: &mut Checker<'_>, claim: &Json) {
        self.commits += 1;
        checker.journal.count("claim", format_args!("{} at {}", self.commits, claim["position"]));
        checker.check_position(&self.plain);
        let summary = serde_json::from_value(claim["summary"].clone()).expect("a summary");
        checker.advance(&mut self.plain, &claim["position"], &summary);
    }

    pub(super) fn delete(&mut self, checker: &mut Checker<'_>, key: &str) {
        if self.objects.remove(key).is_none() {
            return;
        }
        if key.contains("/data/") {
            checker.journal.count("data file deleted", key);
        }
        let mut live = self.table.iter().flat_map(|table| &table.snapshots);
        if key.contains("/date=") || live.any(|snapshot| self.snapshots[&snapshot.manifest_list].keys.contains(key)) {
            self.check_deleted(checker, key);
        }
    }

    /// A catalog that loses an expiry brings old snapshots back, but must still have a whole current snapshot.
    fn check_deleted(&self, checker: &mut Checker<'_>, key: &str) {
        let is_current = self.current().is_some_and(|version| version.keys.contains(key));
        if is_current || checker.profile.target != Target::RacyCatalog || !checker.journal.has("commit overwritten") {
            checker.journal.fail(Violation::MissingFile, format!("{key} is needed, but does not exist"));
        }
    }

    pub(super) fn set_table(&mut self, checker: &mut Checker<'_>, table: TableMetadata) {
        self.commits += 1;
        let snapshots = Vec::from_iter(table.snapshots.iter().map(|snapshot| snapshot.sequence_number));
        let (main, schema) = (table.current_snapshot().map(|one| one.sequence_number), table.current_schema_id);
        checker.journal.note(format_args!("version {}: main {main:?} of {snapshots:?}, schema {schema}", self.commits));
        for snapshot in &table.snapshots {
            if !self.snapshots.contains_key(&snapshot.manifest_list) {
                let Some(version) = self.read_snapshot(checker, &table, snapshot) else {
                    return checker.journal.fail(Violation::MissingFile, format!("{snapshot:?} lacks a file"));
                };
                self.snapshots.insert(snapshot.manifest_list.clone(), version);
            }
        }
        let old = self.table.replace(table);
        let table = self.table.as_ref().expect("it has just been set");
        let is_new = |snapshot: &&Snapshot| old.as_ref().is_none_or(|old| !old.snapshots.contains(snapshot));
        let named =
            table.snapshots.iter().filter(is_new).flat_map(|snapshot| &self.snapshots[&snapshot.manifest_list].keys);
        for key in named.filter(|key| !self.objects.contains_key(*key)) {
            self.check_deleted(checker, key);
        }
        if old.is_some_and(|old| old.schema() != table.schema()) {
            checker.journal.count("schema changed", "");
            for file in self.current().iter().flat_map(|version| &version.files) {
                check_file(checker, table, file, &self.rows[&file.path]);
            }
        }
    }

    fn read_snapshot(
        &mut self,
        checker: &mut Checker<'_>,
        table: &TableMetadata,
        snapshot: &Snapshot,
    ) -> Option<Version> {
        let get = |url: &str| self.objects.get(key_of(url)).cloned();
        let (list, empty) = (&snapshot.manifest_list, Version::default());
        let parent = snapshot.parent_snapshot_id.and_then(|id| table.snapshot(id));
        let parent = parent.map_or(&empty, |parent| &self.snapshots[&parent.manifest_list]);
        let (mut keys, mut files) = (BTreeSet::from([key_of(list).to_owned()]), Vec::new());
        let (mut delete_files, mut deletes) = (Vec::new(), BTreeSet::new());
        for manifest in parse_manifest_list(list, get(list)?).expect("a manifest list") {
            if !self.manifests.contains_key(&manifest.path) {
                let entries = parse_manifest(&manifest, get(&manifest.path)?).expect("a manifest");
                let live = entries.map(|entry| entry.expect("an entry")).filter(Entry::is_live);
                self.manifests.insert(manifest.path.clone(), live.map(|entry| entry.file).collect());
            }
            keys.insert(key_of(&manifest.path).to_owned());
            let listed = if manifest.has_deletes { &mut delete_files } else { &mut files };
            listed.extend_from_slice(&self.manifests[&manifest.path]);
        }
        for file in &delete_files {
            if !self.deletes.contains_key(&file.path) {
                self.deletes.insert(file.path.clone(), rows::read_deletes(&get(&file.path)?));
            }
            deletes.extend(self.deletes[&file.path].iter().cloned());
            keys.insert(key_of(&file.path).to_owned());
        }
        let mut content = parent.content.clone();
        content.ids.clear();
        for file in &files {
            let key = key_of(&file.path);
            if !self.rows.contains_key(&file.path) {
                self.rows.insert(file.path.clone(), rows::read(key, &get(&file.path)?).into());
            }
            if !parent.keys.contains(key) {
                check_file(checker, table, file, &self.rows[&file.path]);
            }
            let live =
                (0..).zip(&*self.rows[&file.path]).filter(|(row, _)| !deletes.contains(&(file.path.clone(), *row)));
            checker.add_rows(&mut content, &Vec::from_iter(live.map(|(_, row)| row.clone())));
            keys.insert(key.to_owned());
        }
        if let Some(position) = snapshot.summary.get("odradek.capture.position") {
            let event = match (&*snapshot.summary["operation"], snapshot.summary.contains_key("deleted-data-files")) {
                ("append", _) => "append",
                ("replace", true) => "files merged",
                ("replace", false) => "manifests merged",
                _ if checker.profile.mode.is_latest() => "rows replaced",
                _ => "days dropped",
            };
            checker.journal.count(event, position);
            checker.advance(&mut content, &serde_json::from_str(position).expect("JSON"), &snapshot.summary);
            if checker.profile.mode.is_latest() {
                checker.check_keys(&parent.content, &content);
            }
            checker.check_kept(&parent.content, &content);
            let earlier = self.snapshots.values().filter(|version| version.position.as_ref() != Some(position));
            let earlier_rows =
                earlier.filter(|version| version.position.is_some()).map(|version| version.content.ids.len());
            self.has_ambiguous_rows |= content.ids.len() <= earlier_rows.max().unwrap_or(0);
            checker.check_position(&content);
        } else {
            content.deleted.extend(parent.content.ids.difference(&content.ids));
        }
        let position = snapshot.summary.get("odradek.capture.position").cloned();
        Some(Version { keys, files, delete_files, deletes, content, position })
    }
}

fn check_file(checker: &mut Checker<'_>, table: &TableMetadata, file: &DataFile, rows: &[Row]) {
    assert_eq!(file.day.is_none(), checker.profile.mode.is_latest(), "only a table that appends has partitions");
    let period_ms = file.day.map(i64::from).map_or(i64::MIN..i64::MAX, |day| day * DAY_MS..(day + 1) * DAY_MS);
    checker.check_rows(rows, &period_ms, Some(table.schema()));
    if file.record_count != rows.len() as i64 {
        checker.journal.fail(Violation::WrongRow, format!("{file:?} contains {} rows", rows.len()));
    }
}
