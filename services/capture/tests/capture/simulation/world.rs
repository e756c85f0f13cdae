// SPDX-License-Identifier: Apache-2.0
//! All that the writers share, and the changes that they can request.

use std::collections::BTreeMap;

use bytes::Bytes;
use odradek_capture_iceberg::{Error, ErrorKind, NewTable, Requirement, TableMetadata, Update};
use odradek_harness::Random;
use uuid::Uuid;

use super::checker::Checker;
use super::journal::{Journal, START_MS};
use super::lake::Lake;
use super::profile::Profile;
use super::topic::Topic;

pub(super) const WRITERS: usize = 2;

/// What can be unavailable by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Service {
    Get,
    List,
    Put,
    Delete,
    Copy,
    Load,
    Commit,
    Brokers,
    Leader(i32),
    Registry,
}

#[derive(Debug)]
pub(super) struct Outage {
    pub(super) service: Service,
    /// `None` affects all writers.
    pub(super) writer: Option<usize>,
    pub(super) until_ms: i64,
}

/// A request that changes the store or the catalog.
#[derive(Clone, Debug)]
pub(super) enum Change {
    Put(String, Bytes),
    Create(String, Bytes),
    Delete(String),
    Copy(String, String),
    CreateTable(Box<NewTable>),
    Commit(Vec<Requirement>, Vec<Update>),
}

/// The process of a writer.
#[derive(Clone, Copy, Default)]
pub(super) struct Process {
    pub(super) wake_ms: i64,
    /// How far its clock is ahead.
    pub(super) skew_ms: i64,
    pub(super) is_killed: bool,
    /// The number of the version that it has last loaded from the catalog.
    pub(super) loaded: u64,
    /// The connection of its last fetch.
    pub(super) connection: u64,
    /// How often it has fetched several partitions, which decides whose turn it is.
    pub(super) fetches: usize,
}

pub(super) struct World {
    pub(super) profile: Profile,
    pub(super) random: Random,
    pub(super) journal: Journal,
    pub(super) topic: Topic,
    pub(super) lake: Lake,
    /// When each schema was registered, by its id.
    pub(super) registered_ms: BTreeMap<i32, i64>,
    pub(super) processes: [Process; WRITERS],
    pub(super) has_faults: bool,
    pub(super) outages: Vec<Outage>,
    /// The changes that are still on their way, and when they arrive.
    pub(super) late: Vec<(i64, Change)>,
}

impl World {
    pub(super) fn new(seed: u64, profile: Profile, keeps_trace: bool) -> Self {
        let mut random = Random::new(seed);
        Self {
            topic: Topic::new(random.within(1, 3), profile.mode.is_latest()),
            profile,
            journal: Journal { now_ms: START_MS, trace: keeps_trace.then(Vec::new), ..Journal::default() },
            lake: Lake::default(),
            registered_ms: BTreeMap::from([(1, 0)]),
            processes: [Process::default(); WRITERS],
            has_faults: true,
            outages: Vec::new(),
            late: Vec::new(),
            random,
        }
    }

    pub(super) fn is_down(&self, service: Service, writer: usize) -> bool {
        self.outages.iter().any(|outage| {
            outage.service == service
                && outage.writer.is_none_or(|one| one == writer)
                && outage.until_ms > self.journal.now_ms
        })
    }

    /// Whether a fault with these odds happens now.
    pub(super) fn strikes(&mut self, odds: i64) -> bool {
        self.has_faults && self.random.one_in(odds)
    }

    pub(super) fn split(&mut self) -> (&mut Lake, Checker<'_>) {
        let Self { profile, topic, journal, lake, .. } = self;
        (lake, Checker { profile, topic, journal })
    }

    pub(super) fn set_table(&mut self, table: TableMetadata) {
        let (lake, mut checker) = self.split();
        lake.set_table(&mut checker, table);
    }

    /// The version that a commit would create now.
    pub(super) fn next_version(
        &self,
        requirements: &[Requirement],
        updates: &[Update],
    ) -> Result<TableMetadata, Error> {
        self.lake.table.as_ref().expect("a writer has loaded it").apply(requirements, updates, self.journal.now_ms)
    }

    /// Returns false if a creation finds other content, or if a copy finds no source. Only the catalog fails.
    pub(super) fn apply(&mut self, change: &Change) -> Result<bool, Error> {
        let (lake, mut checker) = self.split();
        match change {
            Change::Create(key, content) if lake.objects.contains_key(key) => return Ok(lake.objects[key] == content),
            Change::Put(key, content) | Change::Create(key, content) => lake.put(&mut checker, key, content),
            Change::Delete(key) => lake.delete(&mut checker, key),
            Change::Copy(from, to) => {
                let Some(content) = lake.objects.get(from).cloned() else { return Ok(false) };
                lake.put(&mut checker, to, &content);
            }
            Change::CreateTable(_) if lake.table.is_some() => {
                return Err(ErrorKind::Conflict.because("the table exists"));
            }
            Change::CreateTable(table) => {
                let uuid = Uuid::from_u64_pair(self.random.next_u64(), 1).to_string();
                self.set_table(TableMetadata::new(table, uuid, self.journal.now_ms));
            }
            Change::Commit(requirements, updates) => {
                let next = self.next_version(requirements, updates)?;
                self.set_table(next);
            }
        }
        Ok(true)
    }
}
