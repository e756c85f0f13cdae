// SPDX-License-Identifier: Apache-2.0
//! The members of a group as processes, which can leave, be killed and be paused.

use super::events::{MemberHistory, Partition, PartitionHistory};
use anyhow::{Context, Result, ensure};
use odradek_harness::tools::GROUPS;
use odradek_harness::{Process, TIMEOUT, TestFolder, apache_kafka_classpath, eventually, programs};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{PipeWriter, Read, Write};
use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

/// Settings of the brokers. Classic members have the same session timeout and heartbeat interval.
pub(crate) const BROKER_SETTINGS: [(&str, &str); 6] = [
    ("group.consumer.min.session.timeout.ms", "6000"),
    ("group.consumer.session.timeout.ms", "6000"),
    ("group.consumer.min.heartbeat.interval.ms", "1000"),
    ("group.consumer.heartbeat.interval.ms", "1000"),
    ("group.initial.rebalance.delay.ms", "0"),
    // The leader of this partition is the coordinator.
    ("offsets.topic.num.partitions", "1"),
];
const CLASSIC_SETTINGS: [&str; 2] = ["session.timeout.ms=6000", "heartbeat.interval.ms=1000"];

/// The protocol of KIP-848, or the classic one with an assignor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Consumer,
    Range,
    CooperativeSticky,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Client<'a> {
    Java(Protocol),
    Librdkafka(Protocol),
    /// librdkafka with the protocol of KIP-848, which copies records in transactions.
    Copier,
    /// The program of `tests/clients/go/member`.
    FranzGo(&'a Path),
}

struct Member {
    process: Process,
    /// Java's consumer has none.
    input: Option<PipeWriter>,
    is_running: bool,
    output: File,
    /// The start of a line whose end is not written yet.
    unparsed: String,
    history: MemberHistory,
}

impl Member {
    #[expect(clippy::print_stdout, reason = "a failed run has to show which members have restarted their consumers")]
    fn read_events(&mut self) -> Result<()> {
        self.output.read_to_string(&mut self.unparsed)?;
        let end = self.unparsed.rfind('\n').map_or(0, |at| at + 1);
        for line in self.unparsed.drain(..end).as_str().lines() {
            if line.contains("consumer_restarted") {
                println!("{}: {line}", self.process.log().display());
            }
            let added = serde_json::from_str(line).map_err(Into::into).and_then(|event| self.history.add(&event));
            added.with_context(|| format!("{}: {line}", self.process.log().display()))?;
        }
        Ok(())
    }

    fn record_exit(&mut self) -> Result<()> {
        self.is_running = false;
        self.read_events()?;
        self.history.revoke_all(now_ms());
        Ok(())
    }
}

pub(crate) fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// Members are numbered in the order in which they join. Dropping the group kills them.
pub(crate) struct Group {
    pub(crate) bootstrap: String,
    pub(crate) id: &'static str,
    // Dropped before the folder.
    members: Vec<Member>,
    folder: TestFolder,
}

impl Group {
    pub(crate) fn new(bootstrap: &str, id: &'static str) -> Result<Self> {
        Ok(Self { bootstrap: bootstrap.to_owned(), id, members: Vec::new(), folder: TestFolder::create()? })
    }

    fn java_command(&self, protocol: Protocol, topic: &str) -> Result<Command> {
        let arguments = ["--bootstrap-server", &self.bootstrap, "--group-id", self.id, "--topic", topic];
        let class = "org.apache.kafka.tools.VerifiableConsumer";
        let mut command = programs::command(&apache_kafka_classpath()?, class, &arguments)?;
        // The tool commits after each fetch. Fewer fetches leave processor time for ten members.
        let mut settings = vec!["fetch.min.bytes=1000000", "fetch.max.wait.ms=200"];
        if protocol != Protocol::Consumer {
            settings.extend(CLASSIC_SETTINGS);
        }
        let file = self.folder.path().join(format!("member-{}.properties", self.members.len()));
        std::fs::write(&file, settings.join("\n"))?;
        command.arg("--command-config").arg(file).args(match protocol {
            Protocol::Consumer => ["--group-protocol", "consumer"],
            Protocol::Range => ["--assignment-strategy", "org.apache.kafka.clients.consumer.RangeAssignor"],
            Protocol::CooperativeSticky => {
                ["--assignment-strategy", "org.apache.kafka.clients.consumer.CooperativeStickyAssignor"]
            }
        });
        Ok(command)
    }

    fn command(&self, client: Client<'_>, subscription: &str) -> Result<Command> {
        let librdkafka = Path::new(env!("CARGO_BIN_EXE_odradek-group-member"));
        let classic = |assignor| (librdkafka, [&CLASSIC_SETTINGS[..], &[assignor]].concat());
        let transactional_id = format!("transactional.id=member-{}", self.members.len());
        let (program, settings) = match client {
            Client::Java(protocol) => return self.java_command(protocol, subscription),
            Client::Librdkafka(Protocol::Consumer) => (librdkafka, vec!["group.protocol=consumer"]),
            Client::Librdkafka(Protocol::Range) => classic("partition.assignment.strategy=range"),
            Client::Librdkafka(Protocol::CooperativeSticky) => {
                classic("partition.assignment.strategy=cooperative-sticky")
            }
            Client::Copier => (librdkafka, vec!["group.protocol=consumer", &transactional_id]),
            Client::FranzGo(program) => (program, Vec::new()),
        };
        let mut command = Command::new(program);
        command.args([&self.bootstrap, self.id, subscription]).args(settings);
        Ok(command)
    }

    /// Starts a member, and returns its number. Does not wait for its assignment.
    pub(crate) fn join(&mut self, client: Client<'_>, subscription: &str) -> Result<usize> {
        let number = self.members.len();
        let [events, log] = ["json", "log"].map(|ending| self.folder.path().join(format!("member-{number}.{ending}")));
        let (stdin, input) = std::io::pipe()?;
        let mut command = self.command(client, subscription)?;
        command.stdin(stdin).stdout(File::create(&events)?).stderr(File::create(&log)?);
        self.members.push(Member {
            history: MemberHistory::new(now_ms()),
            process: Process::spawn(&format!("member {number}, {client:?},"), command, &log)?,
            input: (!matches!(client, Client::Java(_))).then_some(input),
            is_running: true,
            output: File::open(events)?,
            unparsed: String::new(),
        });
        Ok(number)
    }

    /// Only for librdkafka. Topics and regexes are separated by blanks.
    pub(crate) fn subscribe(&mut self, member: usize, subscription: &str) -> Result<()> {
        Ok(writeln!(self.members[member].input.as_ref().context("the member has no input")?, "{subscription}")?)
    }

    /// Waits until the member has closed its client.
    pub(crate) fn leave(&mut self, number: usize) -> Result<()> {
        let member = &mut self.members[number];
        if member.input.take().is_some() {
            let status = member.process.wait(TIMEOUT)?;
            ensure!(status.success(), "member {number} exited with {status}: {}", member.process.log_tail());
        } else {
            member.process.terminate(TIMEOUT)?;
        }
        member.record_exit()
    }

    pub(crate) fn kill(&mut self, member: usize) -> Result<()> {
        let member = &mut self.members[member];
        member.process.check_running()?;
        member.process.kill();
        member.record_exit()
    }

    pub(crate) fn signal(&self, member: usize, signal: Signal) -> Result<()> {
        self.members[member].process.signal(signal)
    }

    /// The members that have not left and were not killed.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|member| self.members[*member].is_running).collect()
    }

    pub(crate) fn histories(&self) -> impl Iterator<Item = &MemberHistory> {
        self.members.iter().map(|member| &member.history)
    }

    pub(crate) fn history_of(&self, partition: &Partition) -> PartitionHistory<'_> {
        PartitionHistory::new(self.histories(), partition)
    }

    /// Reads events until `attempt` succeeds. Fails at once if a member exits or prints an impossible event.
    pub(crate) fn eventually<T>(&mut self, attempt: impl Fn(&Self) -> Result<T>) -> Result<T> {
        eventually(TIMEOUT, || {
            let mut running = self.members.iter_mut().filter(|member| member.is_running);
            match running.try_for_each(|member| member.process.check_running().and_then(|()| member.read_events())) {
                Ok(()) => attempt(self).map(Ok),
                Err(error) => Ok(Err(error)),
            }
        })?
    }

    /// Waits until the members have these numbers of partitions, in descending order, and each partition has a new commit.
    pub(crate) fn wait_for_sizes(&mut self, expected: &[usize]) -> Result<()> {
        let begun = now_ms();
        self.eventually(|group| {
            let (mut sizes, mut owned) = (Vec::new(), BTreeSet::new());
            for member in group.running() {
                let history = &group.members[member].history;
                sizes.push(history.owned.len());
                for (partition, ownership) in &history.owned {
                    ensure!(owned.insert(partition), "{partition:?} has two owners");
                    let has_commit = ownership.commits.last().is_some_and(|(at, _)| *at > begun);
                    ensure!(has_commit, "member {member} commits nothing for {partition:?}");
                }
            }
            let mut sorted = sizes.clone();
            sorted.sort_by(|a, b| b.cmp(a));
            ensure!(sorted == expected, "members {:?} have {sizes:?} partitions, not {expected:?}", group.running());
            Ok(())
        })
    }

    /// As [`Self::wait_for_sizes`], for sizes that differ by at most one.
    pub(crate) fn wait_until_balanced(&mut self, partitions: i32) -> Result<()> {
        let members = self.running().len();
        let sizes: Vec<usize> = (0..members).rev().map(|rank| (partitions as usize + rank) / members).collect();
        self.wait_for_sizes(&sizes)
    }

    /// Waits until `kafka-groups` lists the group with this type.
    pub(crate) fn wait_for_type(&self, expected: &str) -> Result<()> {
        let log = self.folder.path().join("kafka-groups.log");
        eventually(TIMEOUT, || {
            File::create(&log)?;
            let mut tool = programs::start_tool(GROUPS, &["--bootstrap-server", &self.bootstrap, "--list"], &log)?;
            tool.wait(TIMEOUT)?;
            let listed = tool.log_tail();
            let has_type = listed.lines().any(|line| line.split_whitespace().take(2).eq([self.id, expected]));
            ensure!(has_type, "the type of {} is not {expected}: {listed}", self.id);
            Ok(())
        })
    }
}
