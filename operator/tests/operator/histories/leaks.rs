// SPDX-License-Identifier: Apache-2.0
//! Checks that no password and no private key reaches the operator's log, an event or a status.

use std::collections::BTreeSet;
use std::sync::Mutex;

use anyhow::{Result, ensure};
use serde_json::Value;
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use super::resources::{BUCKET_KEY, Namespaces, file, items, text};

/// The log of all operators in this process.
static LOG: Mutex<String> = Mutex::new(String::new());

struct LogWriter;

impl std::io::Write for LogWriter {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().unwrap().push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub(super) struct Leaks {
    log_start: usize,
    secrets: BTreeSet<String>,
    messages: BTreeSet<String>,
}

impl Leaks {
    pub(super) fn watch() -> Self {
        let targets = Targets::new().with_targets([("odradek_operator", Level::DEBUG), ("odradek_plan", Level::DEBUG)]);
        let layer = tracing_subscriber::fmt::layer().with_ansi(false).with_target(false).with_writer(|| LogWriter);
        // Only the first history of the process succeeds.
        drop(tracing_subscriber::registry().with(layer).with(targets).try_init());
        Self { log_start: LOG.lock().unwrap().len(), secrets: ["PRIVATE KEY".into()].into(), messages: BTreeSet::new() }
    }

    /// Remembers the passwords of Secrets, also in Base64, and the messages in the statuses of resources.
    pub(super) fn note<'a>(&mut self, objects: impl Iterator<Item = &'a Value>) {
        for object in objects {
            for key in ["password", "token", BUCKET_KEY] {
                if let Some(encoded) = object["data"][key].as_str() {
                    self.secrets.extend([encoded.to_owned(), file(object, key)]);
                }
            }
            self.messages.extend(items(&object["status"]["conditions"]).map(|of| text(&of["message"]).to_owned()));
        }
    }

    pub(super) fn check(&self, events: &[String], namespaces: &Namespaces) -> Result<()> {
        ensure!(!events.is_empty(), "the operator's events were not captured");
        ensure!(!self.log_lines(namespaces).is_empty(), "the operator's log was not captured");
        let log = LOG.lock().unwrap()[self.log_start..].to_owned();
        for published in self.messages.iter().chain(events).chain([&log]) {
            let leak = self.secrets.iter().find(|secret| published.contains(*secret));
            let line = leak.and_then(|secret| published.lines().find(|line| line.contains(secret)));
            ensure!(line.is_none(), "a secret was published: {line:?}");
        }
        Ok(())
    }

    /// The lines of the log that name a namespace of this history.
    pub(super) fn log_lines(&self, namespaces: &Namespaces) -> Vec<String> {
        let (log, end_of_name) = (LOG.lock().unwrap(), format!("-{}\"", namespaces.run));
        let is_own = |line: &&str| {
            line.split("namespace=")
                .nth(1)
                .and_then(|rest| rest.split(' ').next())
                .is_some_and(|name| name.ends_with(&end_of_name))
        };
        log[self.log_start..].lines().filter(is_own).map(str::to_owned).collect()
    }
}
