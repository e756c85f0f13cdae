// SPDX-License-Identifier: Apache-2.0
//! Runs the parts of a bundle within their limits, and holds their results. A part that fails is noted, and does not
//! affect the others.
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, anyhow};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::{Semaphore, watch};

use super::redaction::{KnownSecrets, Redactor};
use crate::next_steps;
use crate::output::size;
use crate::progress::Progress;

/// Time for one part. It is longer than the 30 s of kubectl and of a Kafka request, whose own errors say more.
pub(super) const PART_TIMEOUT: Duration = Duration::from_secs(40);
/// Parts that run at the same time. Each is a process of kubectl or a few connections to brokers.
const MAX_RUNNING_PARTS: usize = 8;
/// Size of all files before compression: 5 MiB of logs and metrics for each of 50 brokers. The files stay in memory
/// until the end, because a later part may reveal a secret that has to be removed from an earlier one.
const MAX_BYTES: usize = 256 << 20;

/// The content of a file, before its redaction.
pub(super) enum Content {
    /// Serialised JSON. Its strings are redacted one by one, so that it stays valid.
    Json(String),
    Text(String),
}

impl Content {
    pub(super) fn json(value: &Value) -> Self {
        Self::Json(value.to_string())
    }

    fn bytes(&self) -> usize {
        let (Self::Json(text) | Self::Text(text)) = self;
        text.len()
    }
}

/// A part that is missing or incomplete.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Missing {
    /// The path that it would have in the bundle.
    pub(super) part: String,
    pub(super) reason: String,
}

/// The result of a collection. Only `archive.rs` reads it, since it is not redacted yet.
pub(super) struct Collected {
    pub(super) files: BTreeMap<String, Content>,
    pub(super) missing: BTreeSet<Missing>,
    pub(super) redactor: Redactor,
}

/// Is shared by all parts, which run on one thread.
pub(super) struct Collector {
    pub(super) secrets: RefCell<KnownSecrets>,
    files: RefCell<BTreeMap<String, Content>>,
    missing: RefCell<BTreeSet<Missing>>,
    bytes: Cell<usize>,
    running: Semaphore,
    /// The reason why the collection ends early.
    ended: watch::Sender<Option<&'static str>>,
    progress: RefCell<Progress>,
}

impl Default for Collector {
    fn default() -> Self {
        Self {
            secrets: RefCell::default(),
            files: RefCell::default(),
            missing: RefCell::default(),
            bytes: Cell::new(0),
            running: Semaphore::new(MAX_RUNNING_PARTS),
            ended: watch::Sender::new(None),
            progress: RefCell::default(),
        }
    }
}

impl Collector {
    /// Runs one part. If it fails or is too slow, `part` is noted as missing. `work` must not run other parts.
    pub(super) async fn run<T>(&self, part: &str, work: impl Future<Output = Result<T>>) -> Option<T> {
        let (mut ended, work) = (self.ended.subscribe(), Box::pin(work));
        let limited = async {
            let _permit = self.running.acquire().await?;
            self.progress.borrow_mut().show(format!("Collecting {part:.66}"));
            let outcome = tokio::time::timeout(PART_TIMEOUT, work).await;
            outcome.map_err(|_| anyhow!("no result within {} s", PART_TIMEOUT.as_secs()))?
        };
        let outcome = tokio::select! {
            biased;
            Ok(reason) = ended.wait_for(Option::is_some) => Err(anyhow!(reason.unwrap_or_default())),
            outcome = limited => outcome,
        };
        outcome.inspect_err(|error| self.note_missing(part, &next_steps::message(error))).ok()
    }

    /// Runs a part whose result is one file.
    pub(super) async fn file(&self, path: &str, work: impl Future<Output = Result<Content>>) {
        if let Some(content) = self.run(path, work).await {
            self.add(path, content);
        }
    }

    pub(super) fn add(&self, path: &str, content: Content) {
        let bytes = self.bytes.get() + content.bytes();
        if bytes > MAX_BYTES {
            let limit = size(MAX_BYTES as i64);
            return self.note_missing(path, &format!("the bundle would exceed {limit}; try fewer --log-lines"));
        }
        self.bytes.set(bytes);
        self.files.borrow_mut().insert(path.to_owned(), content);
    }

    pub(super) fn note_missing(&self, part: &str, reason: &str) {
        self.missing.borrow_mut().insert(Missing { part: part.to_owned(), reason: reason.to_owned() });
    }

    /// Makes the running parts and all later ones fail with this reason.
    pub(super) fn end(&self, reason: &'static str) {
        self.ended.send_replace(Some(reason));
    }

    pub(super) fn finish(self) -> Result<Collected> {
        let redactor = Redactor::new(&self.secrets.borrow())?;
        Ok(Collected { files: self.files.take(), missing: self.missing.take(), redactor })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn parts_that_fail_are_too_large_or_come_too_late_are_named() {
        let collector = Collector::default();
        let text = async |bytes: usize| Ok(Content::Text("a".repeat(bytes)));
        collector.file("failed", async { Err(anyhow!("no broker")) }).await;
        collector.file("small", text(1)).await;
        collector.file("large", text(MAX_BYTES)).await;
        tokio::join!(collector.file("hung", std::future::pending()), async { collector.end("interrupted") });
        collector.file("late", text(1)).await;
        let Collected { files, missing, .. } = collector.finish().unwrap();
        assert_eq!(files.keys().collect::<Vec<_>>(), ["small"]);
        let missing: Vec<_> = missing.iter().map(|one| format!("{}: {:.16}", one.part, one.reason)).collect();
        assert_eq!(missing, ["failed: no broker", "hung: interrupted", "large: the bundle would", "late: interrupted"]);
    }
}
