// SPDX-License-Identifier: Apache-2.0
//! Checks that a flood hides nothing in the audit log. In the middle of the flood, the victim and an account of the attacker each
//! delete one topic and read another. Afterwards the log must contain these events, and no more lines than its rates allow.
//!
//! The broker writes both of its outputs to one pipe, from which `cat` copies them to the log file. Stopping `cat` blocks the pipe.

use crate::accounts::{Account, OWN_PREFIX, VICTIM_TOPIC};
use crate::attack::audit_floods::{ACCOUNTS, AuditFlood, DELETE_VERSION, LONG_REQUEST, create_with_records, fetch};
use crate::cluster::{Cluster, ending_with_this_process};
use crate::connection::Connection;
use crate::victim::FETCH_VERSION;
use anyhow::{Context, Result, ensure};
use odradek_harness::tokens::TokenProvider;
use odradek_harness::{Process, TIMEOUT, eventually, launched_by};
use odradek_wire::messages::DeleteTopicsRequest;
use odradek_wire::{ErrorCode, Text};
use rustix::process::Signal;
use serde_json::Value;
use std::fs::File;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Empty lines that fill the pipe at once. A pipe holds 16 pages, each of at most 64 KiB.
const FILLER_BYTES: usize = 1 << 20;
/// The documented burst of lines and the lines each second (docs/reference/audit-events.md, "Limits").
const SHARED_RATE: (u64, u64) = (30_000, 125);
const RESERVE_RATE: (u64, u64) = (400, 5);
const REFUSAL_RATE: (u64, u64) = (100, 100);

/// The state of the check during one flood.
pub(crate) struct AuditCheck {
    flood: AuditFlood,
    is_blocked: bool,
    copier: Process,
    witnesses: [Witness; 2],
    begun: Instant,
    /// The broker needs the provider's keys after each start.
    _provider: Arc<TokenProvider>,
}

/// An account whose events have to be in the log.
struct Witness {
    account: Account,
    /// Opened before the flood, because the attacker's account has to wait on a new connection.
    connection: Connection,
    topic_to_delete: Text,
    topic_to_read: Text,
    has_deleted: bool,
}

impl AuditCheck {
    /// Restarts the broker with the pipe as its output.
    pub(crate) fn prepare(flood: AuditFlood, is_blocked: bool, cluster: &mut Cluster) -> Result<Self> {
        let provider = flood.configure(cluster)?;
        let (log, (reader, mut writer)) = (cluster.process.log().to_owned(), std::io::pipe()?);
        let mut copy = launched_by(&ending_with_this_process()?, Command::new("cat"));
        copy.stdin(reader).stdout(File::options().append(true).open(&log)?);
        let copier = Process::spawn("cat", copy, &log)?;
        let mut run = cluster.builder.as_ref().context("the cluster has no configuration file")?.command("run")?;
        run.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer.try_clone()?);
        cluster.process.kill();
        cluster.process = Process::spawn("odradek-broker", run, &log)?;
        cluster.wait_until_ready()?;
        let witnesses = [
            Witness::prepare(cluster, Account::Victim, &format!("{VICTIM_TOPIC}-"))?,
            Witness::prepare(cluster, Account::Member, OWN_PREFIX)?,
        ];
        if is_blocked {
            copier.signal(Signal::STOP)?;
            std::thread::spawn(move || writer.write_all(&vec![b'\n'; FILLER_BYTES]));
        }
        Ok(Self { flood, is_blocked, copier, witnesses, begun: Instant::now(), _provider: provider })
    }

    /// Lets the witnesses act after `delay`. With a blocked output no deletion may succeed, and otherwise the victim's must.
    pub(crate) fn act_after(&mut self, delay: Duration) -> Result<()> {
        std::thread::sleep(delay);
        let [victim, attacker] = &mut self.witnesses;
        std::thread::scope(|scope| {
            let other = scope.spawn(|| attacker.act());
            victim.act().and(other.join().expect("a witness does not panic"))
        })?;
        if self.is_blocked {
            ensure!(!victim.has_deleted && !attacker.has_deleted, "a topic was deleted while the output was blocked");
        } else {
            ensure!(victim.has_deleted, "the flood has prevented the victim's deletion");
        }
        Ok(())
    }

    /// Runs after the attacker has left. Leaves the broker running, with its usual output.
    pub(crate) fn finish(mut self, cluster: &mut Cluster) -> Result<()> {
        self.copier.signal(Signal::CONT)?;
        let mut administrator = cluster.administrator()?;
        for witness in &self.witnesses {
            let exists = has_record(&mut administrator, &witness.topic_to_delete)?;
            ensure!(exists != witness.has_deleted, "the response about {} was wrong", witness.topic_to_delete);
        }
        let victim = &mut self.witnesses[0];
        if !victim.has_deleted {
            // The lines of all waiting changes come first.
            eventually(TIMEOUT, || {
                victim.delete()?;
                ensure!(victim.has_deleted, "the victim cannot delete its topic after the output was blocked");
                Ok(())
            })?;
        }
        let seconds = self.begun.elapsed().as_secs() + 1;
        // The summaries of the stop are not subject to the rates.
        let during_flood = read_events(cluster)?;
        let (status, _) = cluster.process.terminate(TIMEOUT)?;
        self.copier.wait(TIMEOUT)?;
        let events = read_events(cluster)?;
        cluster.restart()?;
        ensure!(status.success(), "the broker has stopped with {status}");
        self.witnesses.iter().try_for_each(|witness| witness.find_in(&events))?;
        self.check_rate(&during_flood, seconds)
    }

    fn check_rate(&self, events: &[Value], seconds: u64) -> Result<()> {
        let allowed = |(burst, per_second): (u64, u64)| burst + per_second * seconds;
        let limit = match self.flood {
            // Each minute adds a summary for each line.
            AuditFlood::Refusals => 2 * allowed(REFUSAL_RATE),
            // The witnesses and the administrator have reserves too, and the last request may exceed the shared burst.
            _ => allowed(SHARED_RATE) + (ACCOUNTS as u64 + 3) * allowed(RESERVE_RATE) + 2 * LONG_REQUEST as u64,
        };
        let is_of_attacker = |event: &&Value| {
            let principal = event["principal"].as_str().unwrap_or_default();
            principal == "User:member" || principal.starts_with("User:tenant-")
        };
        let kind = self.flood.event_type();
        let lines = events.iter().filter(is_of_attacker).filter(|event| event["type"] == kind).count() as u64;
        // The attacker's witness causes at most two.
        ensure!(lines > 2, "the flood has caused only {lines} lines of the type {kind}");
        ensure!(lines <= limit, "audit log: {lines} lines of the type {kind} in {seconds} s, at most {limit}");
        Ok(())
    }
}

impl Witness {
    fn prepare(cluster: &Cluster, account: Account, prefix: &str) -> Result<Self> {
        let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, cluster.endpoints.scram, account, TIMEOUT)?;
        let names = ["obsolete", "payroll"].map(|name| Text::from(format!("{prefix}{name}")));
        create_with_records(&mut connection, &names)?;
        let [topic_to_delete, topic_to_read] = names;
        Ok(Self { account, connection, topic_to_delete, topic_to_read, has_deleted: false })
    }

    /// The read comes first, because a deletion can take until the end of the flood.
    fn act(&mut self) -> Result<()> {
        ensure!(has_record(&mut self.connection, &self.topic_to_read)?, "{} cannot be read", self.topic_to_read);
        self.delete()
    }

    fn delete(&mut self) -> Result<()> {
        let topic_names = vec![self.topic_to_delete.clone()];
        let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..DeleteTopicsRequest::default() };
        let results = self.connection.call(&request, DELETE_VERSION)?.responses;
        let code = results.first().context("DeleteTopics: no result")?.error_code;
        ensure!(code == 0 || code == ErrorCode::RequestTimedOut.code(), "DeleteTopics: {results:?}");
        self.has_deleted = code == 0;
        Ok(())
    }

    fn find_in(&self, events: &[Value]) -> Result<()> {
        let principal = format!("User:{}", self.account.name());
        let has = |action: &str, topic: &str, result: Option<&str>| {
            let mut own = events.iter().filter(|event| event["principal"] == *principal && event["name"] == topic);
            own.any(|event| event["action"] == action && event["result"].as_str() == result)
        };
        let (read, deleted) = (&self.topic_to_read, &self.topic_to_delete);
        ensure!(has("Fetch", read, None), "the audit log lacks the read of {read}");
        let is_logged = has("DeleteTopics", deleted, Some("begun")) && has("DeleteTopics", deleted, Some("ok"));
        ensure!(is_logged == self.has_deleted, "the audit log is wrong about the deletion of {deleted}");
        Ok(())
    }
}

fn has_record(connection: &mut Connection, topic: &Text) -> Result<bool> {
    let response = connection.call(&fetch([topic.clone()].into_iter()), FETCH_VERSION)?;
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.any(|partition| partition.records.as_ref().is_some_and(|records| !records.is_empty())))
}

/// The complete lines of the audit log. The broker's other lines in the same pipe must not have broken any of them.
fn read_events(cluster: &Cluster) -> Result<Vec<Value>> {
    let log = std::fs::read(cluster.process.log())?;
    let log = String::from_utf8_lossy(&log);
    let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n') && line.contains("{\"audit\":"));
    lines.map(|line| serde_json::from_str(line).with_context(|| format!("a broken line: {line}"))).collect()
}
