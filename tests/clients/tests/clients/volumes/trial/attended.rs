// SPDX-License-Identifier: Apache-2.0
//! Runs a case that damages running brokers or several replicas. The sweep plays the administrator, who reads
//! `odradek health` and follows its advice.

use super::super::audit::audit_strictly;
use super::super::case::{Load, Places, Start};
use super::super::client::Client;
use super::super::cluster::SCRUBBER_ROUNDS;
use super::super::files::topic_of;
use super::super::fixture::settle;
use super::copies::LostOffsets;
use super::{Loss, Trial, Wound};
use anyhow::{Context, Result, bail, ensure};
use odradek_client_tests::backups::run_odradek;
use odradek_harness::{Election, elect_leaders, eventually};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Brokers report a stall after twice this time.
const REPLICA_LAG_MS: u64 = 4_000;
/// A broker closes a file after at most a minute without use.
const IDLE_TIME: Duration = Duration::from_secs(63);
const POLL_INTERVAL: Duration = Duration::from_millis(700);
/// Longer than `unclean.recovery.timeout.ms`, after which the controller elects a leader if it ever does.
const ELECTION_PATIENCE: Duration = Duration::from_secs(25);
/// A log that cannot be merged now may be copied once another replica has repaired itself.
const MERGE_PATIENCE: Duration = Duration::from_secs(15);
/// A damaged range includes the intact batches before the next index entry. In the sweep, only the batches after a transaction
/// marker have no entry: a repeated marker, and one batch of three records.
const UNINDEXED_OFFSETS: i64 = 4;
/// Each victim leaves the ISR for its repair, and once more if it then has to copy the whole log.
const EPOCHS_PER_VICTIM: i32 = 2;
/// A start of the brokers, or a session that expires on a busy machine, raises the leader epoch as well.
const SPARE_EPOCHS: i32 = 3;

/// The timestamp with which ListOffsets asks for the log start.
const EARLIEST: i64 = -2;
const NO_COPY: &str = "no replica has an intact copy";
const UNMERGEABLE: &str = "cannot be merged";

/// What `odradek health` says about one replica.
#[derive(Debug)]
struct Finding {
    topic: String,
    text: String,
}

/// The number that follows `label` in a message.
fn number_after(text: &str, label: &str) -> Option<i64> {
    text.split_once(label)?.1.split(|character: char| !character.is_ascii_digit()).next()?.parse().ok()
}

impl Trial<'_> {
    pub(super) fn run_attended(&mut self) -> Result<BTreeSet<Loss>> {
        self.cluster.set("replica.lag.time.max.ms", REPLICA_LAG_MS)?;
        if self.case.start == Start::Running {
            self.cluster.start_all()?;
            self.ledger.write_rounds(&mut self.cluster.client(), 1)?;
            settle(&mut self.cluster, &mut self.ledger).context("before the damage")?;
        }
        let (lost, losses) = match self.case.load {
            Load::Busy => self.while_writing(Self::damage_and_attend)?,
            Load::Quiet => self.damage_and_attend()?,
            Load::Idle => {
                std::thread::sleep(IDLE_TIME);
                self.damage_and_attend()?
            }
        };
        // A replica that has copied an empty log does not know the last batch of the producer, which the audit repeats.
        if lost.is_empty() {
            audit_strictly(&mut self.cluster, &mut self.ledger, self.timeout)?;
        }
        self.check_writes()?;
        self.check_survival()?;
        self.check_alarms(&lost)?;
        Ok(losses)
    }

    /// Runs `action`, which may only delete records, while the clients write.
    fn while_writing<T>(&mut self, action: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let (mut written, mut client, is_done) = (self.ledger.clone(), self.cluster.client(), AtomicBool::new(false));
        let (outcome, load) = std::thread::scope(|scope| {
            let load = scope.spawn(|| -> Result<()> {
                while !is_done.load(Ordering::Relaxed) {
                    written.write_rounds(&mut client, 1)?;
                    std::thread::sleep(Duration::from_millis(200));
                }
                Ok(())
            });
            let outcome = action(self);
            is_done.store(true, Ordering::Relaxed);
            (outcome, load.join().expect("the load does not panic"))
        });
        for (topic, trimmed) in written.topics.iter_mut().zip(&self.ledger.topics) {
            topic.start = trimmed.start;
        }
        self.ledger = written;
        outcome.and_then(|outcome| load.context("writing during the damage").map(|()| outcome))
    }

    fn damage_and_attend(&mut self) -> Result<(LostOffsets, BTreeSet<Loss>)> {
        let running = self.cluster.brokers.running();
        running.iter().try_for_each(|id| self.cluster.brokers.pause(*id))?;
        // The signal does not interrupt a file operation that has begun.
        std::thread::sleep(Duration::from_millis(50));
        let lost = self.damage_replicas();
        running.iter().try_for_each(|id| self.cluster.brokers.resume(*id))?;
        let (lost, mut losses) = (lost?, BTreeSet::new());
        ensure!(!self.wounds.is_empty(), "the directories have no file for this case");
        if running.is_empty() {
            self.cluster.start_all()?;
        }
        let mut epochs = self.leader_epochs()?;
        if running.is_empty() && self.case.victims > 1 && self.elect_after_lost_ends()? {
            losses.insert(Loss::UncleanElection);
        }
        self.wait_for_scrubbers()?;
        // Under load, a follower may end before the lost records, and then needs the administrator to get past them.
        if !lost.is_empty() && self.case.load != Load::Busy {
            self.watch(&lost, |_, findings| {
                let is_final = |finding: &Finding| {
                    [NO_COPY, UNMERGEABLE, "compaction has made no"].iter().any(|text| finding.text.contains(text))
                };
                Ok(findings.iter().all(is_final))
            })?;
            self.check_elections(&epochs)?;
            self.check_life_with_losses(&lost).context("before the lost records are given up")?;
            epochs = self.leader_epochs()?;
        }
        let begun = Instant::now();
        loop {
            self.watch(&lost, |trial, findings| {
                let is_due =
                    |finding: &&Finding| !finding.text.contains(UNMERGEABLE) || begun.elapsed() > MERGE_PATIENCE;
                for finding in findings.iter().filter(is_due) {
                    losses.extend(trial.follow_advice(finding, &lost)?);
                }
                Ok(findings.is_empty())
            })?;
            // A scrubber stops at the high watermark, which may have risen only now.
            self.wait_for_scrubbers()?;
            if self.findings().is_ok_and(|findings| findings.is_empty()) {
                return self.check_elections(&epochs).map(|()| (lost, losses));
            }
            ensure!(begun.elapsed() < self.timeout, "the damage keeps coming back: {:?}", self.findings());
        }
    }

    fn wait_for_scrubbers(&mut self) -> Result<()> {
        let rounds = |id| Ok((id, self.cluster.brokers.metric(id, SCRUBBER_ROUNDS)?.unwrap_or(0)));
        for (id, before) in self.case.victim_ids().into_iter().map(rounds).collect::<Result<Vec<_>>>()? {
            self.cluster.wait_for_metric(id, SCRUBBER_ROUNDS, |rounds| rounds >= before + 2)?;
        }
        // The repair task publishes new damage twice a second.
        std::thread::sleep(POLL_INTERVAL);
        Ok(())
    }

    /// The damaged and stalled replicas. Fails unless all brokers have answered.
    fn findings(&self) -> Result<Vec<Finding>> {
        let health = run_odradek(&["health", "-b", &self.cluster.brokers.bootstrap()])?;
        let mut findings = Vec::new();
        for problem in health.json["problems"].as_array().context(health.stderr.clone())? {
            let kind = problem["kind"].as_str().unwrap_or_default();
            ensure!(!kind.starts_with("broker"), "{}", problem["summary"]);
            if ["damageNotRepaired", "replicaDamaged", "taskStalled"].contains(&kind) {
                let details = problem["details"].as_array().into_iter().flatten();
                let details = details.filter_map(|detail| detail.as_str()?.split_once("-0: "));
                findings
                    .extend(details.map(|(topic, text)| Finding { topic: topic.to_owned(), text: text.to_owned() }));
            }
        }
        Ok(findings)
    }

    /// Passes the findings to `is_done` until it returns true. Fails at once if a broker exits or raises a false alarm.
    fn watch(
        &mut self,
        lost: &LostOffsets,
        mut is_done: impl FnMut(&mut Self, &[Finding]) -> Result<bool>,
    ) -> Result<()> {
        let begun = Instant::now();
        loop {
            self.cluster.brokers.check_running()?;
            self.check_alarms(lost)?;
            match self.findings() {
                Ok(findings) if is_done(self, &findings)? => return Ok(()),
                findings if begun.elapsed() > self.timeout => bail!("`odradek health` still reports {findings:?}"),
                _ => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Each line in the brokers' logs which says that records are lost must be true.
    pub(super) fn check_alarms(&self, lost: &LostOffsets) -> Result<()> {
        for id in self.cluster.brokers.ids() {
            for line in self.cluster.brokers.log(id).lines().filter(|line| line.contains("no other replica has")) {
                let topic = line.split_whitespace().find_map(|word| word.strip_prefix("topic=")).unwrap_or_default();
                let offsets = number_after(line, "first_offset=").zip(number_after(line, "last_offset="));
                ensure!(
                    are_lost(lost, topic, offsets),
                    "broker {id} raises a false alarm: {line}; lost: {:?}",
                    lost.get(topic)
                );
            }
        }
        Ok(())
    }

    /// Gives the records of a finding up if the brokers cannot repair them.
    fn follow_advice(&mut self, Finding { topic, text }: &Finding, lost: &LostOffsets) -> Result<Option<Loss>> {
        let offsets = number_after(text, ", offsets ").zip(number_after(text, " to "));
        let loss = if text.contains(NO_COPY) {
            ensure!(are_lost(lost, topic, offsets), "a false alarm for {topic}: {text}; lost: {:?}", lost.get(topic));
            Loss::GivenUp
        } else if text.contains(UNMERGEABLE) && topic.starts_with("compacted") && self.case.victims == self.case.brokers
        {
            Loss::Unmergeable
        } else {
            return Ok(None);
        };
        self.trim(topic, offsets.context("the finding names no offsets")?.1 + 1)?;
        Ok(Some(loss))
    }

    /// Follows "Without another replica" in docs/protocol/log.md.
    fn trim(&mut self, name: &str, start: i64) -> Result<()> {
        let (mut client, timeout) = (self.cluster.client(), self.timeout);
        let topic = self.ledger.topics.iter_mut().find(|topic| topic.name == name).context("an unknown topic")?;
        if start <= topic.start {
            return Ok(());
        }
        topic.start = start;
        if name.starts_with("compacted") {
            eventually(timeout, || client.set_topic_setting(name, "cleanup.policy", "compact,delete"))?;
        }
        // The request times out while a follower waits at further damage, but the leader has deleted the records.
        let delete = |client: &mut Client| {
            let deleted = client.delete_records(name, start);
            if client.list_offset(name, EARLIEST)?.1 >= start { Ok(()) } else { deleted }
        };
        if delete(&mut client).is_err() {
            // Only committed records can be deleted, and the followers cannot fetch the damaged ones.
            eventually(timeout, || client.set_topic_setting(name, "min.insync.replicas", "1"))?;
            eventually(timeout, || delete(&mut client)).with_context(|| format!("trimming {name} to {start}"))?;
            let minimum = if name.contains("isr1") { "1" } else { "2" };
            eventually(timeout, || client.set_topic_setting(name, "min.insync.replicas", minimum))?;
        }
        Ok(())
    }

    /// Until a person decides, writes must survive the loss of a broker, a replica that cannot get past the lost records must be
    /// reported with that cause, and retention must work.
    fn check_life_with_losses(&mut self, lost: &LostOffsets) -> Result<()> {
        if self.case.brokers > 1 {
            self.cluster.brokers.wait_until_in_sync(self.timeout)?;
            // After the same damage, a replica contains nothing that the others lack.
            let emptied = lost.get_key_value("plain.isr2").filter(|_| self.case.places == Places::Same);
            self.restart_under_writes(self.case.victim, emptied.map(|(topic, _)| topic.as_str()))?;
            if let Some((topic, offsets)) = emptied {
                let is_stall = |finding: &Finding| {
                    finding.topic == *topic
                        && number_after(&finding.text, "cannot read its log at offset ").as_ref() == offsets.first()
                };
                self.watch(lost, |_, findings| Ok(findings.iter().any(is_stall))).context("a stall is not reported")?;
            }
        }
        let topic = "plain.isr1";
        if lost.contains_key(topic) {
            self.check_retention(&[topic])?;
            // The replicas have rolled their segments at different offsets, so their logs need a common start again.
            let end = self.ledger.topics.iter().find(|known| known.name == topic).map_or(0, |known| known.end);
            self.trim(topic, end)?;
        }
        Ok(())
    }

    /// Requests an unclean election for the partitions whose replicas have lost their ends, once the brokers ask for it or the
    /// controller has stopped waiting. Returns whether one was needed.
    fn elect_after_lost_ends(&self) -> Result<bool> {
        let (mut client, begun) = (self.cluster.client(), Instant::now());
        eventually(self.timeout, || {
            std::thread::sleep(POLL_INTERVAL);
            let (findings, mut leaderless) = (self.findings()?, client.topics(0)?);
            leaderless.retain(|_, placement| placement.leader < 0);
            for topic in leaderless.keys() {
                let has_lost_end = |wound: &Wound| {
                    topic_of(&wound.target) == Some(topic) && (wound.can_lose_tail() || wound.target.ends_with('/'))
                };
                let requests =
                    findings.iter().filter(|one| one.topic == *topic && one.text.contains("unclean election"));
                let is_due = requests.count() == self.case.brokers || begun.elapsed() > ELECTION_PATIENCE;
                ensure!(is_due && self.wounds.iter().any(has_lost_end), "{topic} has no leader: {findings:?}");
            }
            let address = self.cluster.brokers.host(0)?.client;
            Ok(!leaderless.is_empty() && elect_leaders(address, Election::Unclean, self.timeout)? > 0)
        })
    }

    fn leader_epochs(&self) -> Result<BTreeMap<String, i32>> {
        let topics = eventually(self.timeout, || self.cluster.client().topics(0))?;
        Ok(topics.into_iter().map(|(topic, placement)| (topic, placement.leader_epoch)).collect())
    }

    /// Each election raises the leader epoch, so none escapes this count.
    fn check_elections(&self, before: &BTreeMap<String, i32>) -> Result<()> {
        let limit = EPOCHS_PER_VICTIM * self.case.victims as i32 + SPARE_EPOCHS;
        for (topic, epoch) in self.leader_epochs()? {
            let count = epoch - before.get(&topic).unwrap_or(&epoch);
            ensure!(count <= limit, "{topic}: the repair has taken {count} leader epochs; at most {limit} are allowed");
        }
        Ok(())
    }
}

/// Whether no replica has an intact copy of the records from the first to the last of these offsets.
fn are_lost(lost: &LostOffsets, topic: &str, offsets: Option<(i64, i64)>) -> bool {
    let Some((lost, (first, last))) = lost.get(topic).zip(offsets) else { return false };
    let unindexed = if topic.starts_with("transactional") { UNINDEXED_OFFSETS } else { 0 };
    (first..=last).all(|offset| lost.range(offset - unindexed..=offset).next().is_some())
}
