// SPDX-License-Identifier: Apache-2.0
//! Checks that the status of the Capture is true, that its files have each record once, and that its User may do nothing else.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::histories::kubelet::{Kubelet, LAKE};
use crate::histories::resources::{CAPTURE, CAPTURE_POD, EVENTS, Kind, is_true, items, state};
use crate::histories::snapshot::Snapshot;
use crate::histories::{advice, inventory};

/// The records that were written to the topic [`EVENTS`]. They are the numbers from 0, even across topics with that name.
#[derive(Default)]
pub(in crate::histories) struct Rows {
    /// Whether the next check has to write a record first.
    pub(in crate::histories) needs_record: bool,
    next: u64,
    /// The id of the present topic, and its records.
    topic_id: String,
    records: BTreeSet<u64>,
    /// Whether the files may end with a record of an earlier topic.
    may_stop: bool,
    /// The numbers that have been seen in the files.
    stored: BTreeSet<u64>,
}

fn read_files(kubelet: &Kubelet) -> Result<Vec<u64>> {
    let mut find = Command::new("find");
    let output =
        find.arg(kubelet.path(LAKE)).args(["-name", "*.jsonl.gz", "-exec", "gzip", "-dc", "{}", "+"]).output()?;
    let number = |line: &str| {
        let value = line.parse::<Value>().ok()?["value"].take();
        value.as_u64().or_else(|| value.as_str()?.parse().ok())
    };
    String::from_utf8(output.stdout)?
        .lines()
        .map(|line| number(line).with_context(|| format!("a wrong row: {line}")))
        .collect()
}

impl Rows {
    /// What must hold at any moment, even after the deletion of the Capture.
    pub(in crate::histories) fn check_files(&self, kubelet: &Kubelet) -> Result<BTreeSet<u64>> {
        let rows = read_files(kubelet)?;
        let distinct: BTreeSet<u64> = rows.iter().copied().collect();
        ensure!(distinct.len() == rows.len(), "the Capture has repeated a record: {rows:?}");
        ensure!(distinct.is_superset(&self.stored), "the files had {:?}, and now have {distinct:?}", self.stored);
        Ok(distinct)
    }

    pub(in crate::histories) async fn check(
        &mut self,
        capture: &Value,
        now: &Snapshot,
        kubelet: &Kubelet,
    ) -> Result<()> {
        if self.needs_record || now.kafka.get(Kind::Topic, EVENTS).is_none() {
            // A failed command may still have written its record, so no number is used twice.
            let number = self.next;
            self.next += 1;
            inventory::run_command(&now.namespaces, &["produce", EVENTS, "--create"], number.to_string()).await?;
            let kafka = inventory::Inventory::read(&now.namespaces, now.place).await?;
            let id = &kafka.get(Kind::Topic, EVENTS).context("the topic is missing")?.id;
            if *id != self.topic_id {
                self.may_stop = !self.topic_id.is_empty();
                self.topic_id.clone_from(id);
                self.records.clear();
            }
            self.records.insert(number);
            self.needs_record = false;
        }
        advice::check(capture)?;
        let is_restarted = items(&capture["spec"]["restart"]).any(|entry| entry["topicId"] == self.topic_id);
        let expected: &[&str] = match () {
            () if capture["spec"]["paused"] == true => &["Paused"],
            () if !now.resources.admits_tenants() => &["NamespaceNotAllowed"],
            () if !now.resources.is_healthy() => &[],
            () if now.secret(capture, CAPTURE).is_none() => &["SecretMissing"],
            () if self.may_stop && !is_restarted => &["Ready", "TableStopped"],
            () => &["Ready"],
        };
        let found = state(capture);
        ensure!(
            if expected.is_empty() { found != "Outdated" } else { expected.contains(&found) },
            "expected {expected:?}"
        );
        let mut granted = now.kafka.acls.iter().flatten().filter(|(account, _)| account == CAPTURE_POD);
        let foreign = granted.find(|(_, resource)| ![EVENTS, CAPTURE_POD].contains(&resource.as_str()));
        ensure!(foreign.is_none(), "its User has a rule for {foreign:?}");
        self.stored = self.check_files(kubelet)?;
        if is_true(capture, "Ready") || capture["status"]["tables"][0]["state"] == "Running" {
            let missing = &self.records - &self.stored;
            ensure!(missing.is_empty(), "its table is running, but lacks the records {missing:?}");
        }
        Ok(())
    }
}
