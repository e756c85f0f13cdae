// SPDX-License-Identifier: Apache-2.0
//! Runs tools against three brokers of Odradek or Apache Kafka and records their output. Must not depend on the
//! arguments of single tools.

use super::acls::in_order;
use anyhow::{Context, Result, bail, ensure};
use odradek_client_tests::transcript::{ClusterNames, ToolStep};
use odradek_harness::tools::ACLS;
use odradek_harness::{BrokerProcesses, ClusterOptions, DevCluster, Flavor, JavaTools, ToolRun};
use rdkafka::consumer::{BaseConsumer, Consumer};

use std::time::{Duration, Instant};

/// Timeout for changes of the cluster: a session of Apache Kafka (9 s), the election of its controller, and the
/// start of a node on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Settings of both clusters, so that steps do not wait for a rebalance, and ACLs can be created.
const SETTINGS: [(&str, &str); 3] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];

const BOOTSTRAP: &[&str] = &["--bootstrap-server", "{bootstrap}"];

/// The arguments of a tool, after `--bootstrap-server`.
pub(crate) fn args<'a>(parts: &[&[&'a str]]) -> Vec<&'a str> {
    joined(&[BOOTSTRAP, &parts.concat()])
}

/// Joins lists of arguments.
pub(crate) fn joined<'a>(parts: &[&[&'a str]]) -> Vec<&'a str> {
    parts.concat()
}

/// Three brokers with the ids 0, 1, 2 in the racks a, b, c.
pub(crate) enum Cluster {
    Odradek(DevCluster),
    ApacheKafka(BrokerProcesses),
}

impl Cluster {
    pub(crate) fn start(flavor: Flavor) -> Result<Self> {
        match flavor {
            Flavor::Odradek => Ok(Self::Odradek(DevCluster::start(3, &SETTINGS)?)),
            Flavor::ApacheKafka => {
                let options = ClusterOptions { has_racks: true, settings: &SETTINGS, ..ClusterOptions::default() };
                Ok(Self::ApacheKafka(BrokerProcesses::start_local(flavor, options)?))
            }
        }
    }

    fn bootstrap(&self) -> String {
        match self {
            Self::Odradek(cluster) => cluster.bootstrap(),
            Self::ApacheKafka(brokers) => brokers.bootstrap(),
        }
    }

    fn names(&self) -> Result<ClusterNames> {
        let folder = match self {
            Self::Odradek(cluster) => cluster.folder().to_owned(),
            Self::ApacheKafka(brokers) => brokers.data_dir(0).parent().context("a folder in a folder")?.to_owned(),
        };
        let addresses = self.bootstrap().split(',').map(str::to_owned).collect();
        Ok(ClusterNames { addresses, folder: folder.display().to_string() })
    }

    pub(crate) fn kill(&mut self, id: i32) -> Result<()> {
        match self {
            Self::Odradek(cluster) => cluster.kill(id),
            Self::ApacheKafka(brokers) => brokers.kill(id),
        }
    }

    pub(crate) fn restart(&mut self, id: i32) -> Result<()> {
        match self {
            Self::Odradek(cluster) => cluster.restart(id),
            Self::ApacheKafka(brokers) => brokers.start(id),
        }
    }
}

/// Runs tools and records their output.
pub(crate) struct Script<'a> {
    java: &'a mut JavaTools,
    pub(crate) cluster: Cluster,
    names: ClusterNames,
    steps: Vec<ToolStep>,
    /// Steps with an unexpected result. The script continues after them.
    errors: Vec<String>,
    files: tempfile::TempDir,
}

impl<'a> Script<'a> {
    pub(crate) fn new(java: &'a mut JavaTools, cluster: Cluster) -> Result<Self> {
        let names = cluster.names()?;
        Ok(Self { java, cluster, names, steps: Vec::new(), errors: Vec::new(), files: tempfile::tempdir()? })
    }

    pub(crate) fn bootstrap(&self) -> String {
        self.cluster.bootstrap()
    }

    /// Runs the steps until the end, or until an error that makes the next steps pointless. Returns the transcript
    /// and all errors.
    pub(crate) fn finish(mut self, steps: impl FnOnce(&mut Self) -> Result<()>) -> (Vec<ToolStep>, Vec<String>) {
        if let Err(error) = steps(&mut self) {
            self.errors.push(format!("after {}: {error:#}", self.last_step()));
        }
        (self.steps, self.errors)
    }

    fn last_step(&self) -> &str {
        self.steps.last().map_or("the start", |step| &step.name)
    }

    /// Writes an input file for a tool, and returns its path.
    pub(crate) fn file(&self, name: &str, content: &str) -> Result<String> {
        let path = self.files.path().join(name);
        std::fs::write(&path, content)?;
        Ok(path.to_str().context("temporary folder's name")?.to_owned())
    }

    /// Runs a tool without recording it. The argument `{bootstrap}` stands for the brokers' addresses.
    pub(crate) fn run(&mut self, tool: &str, args: &[&str]) -> Result<ToolRun> {
        let bootstrap = self.bootstrap();
        let args: Vec<&str> =
            args.iter().map(|arg| if *arg == "{bootstrap}" { bootstrap.as_str() } else { arg }).collect();
        let run = self.java.run(tool, &args, "")?;
        Ok(if tool == ACLS { ToolRun { stdout: in_order(&run.stdout), ..run } } else { run })
    }

    /// Runs a tool and records its output.
    pub(crate) fn step(&mut self, name: &str, tool: &str, args: &[&str]) -> Result<ToolRun> {
        let run = self.run(tool, args)?;
        self.record(name, &run)?;
        Ok(run)
    }

    /// As [`Script::step`], and expects the tool to succeed and to print all of these.
    pub(crate) fn expect(&mut self, name: &str, tool: &str, args: &[&str], printed: &[&str]) -> Result<ToolRun> {
        let run = self.step(name, tool, args)?;
        self.check_last(&run, run.status == 0, printed)?;
        Ok(run)
    }

    /// As [`Script::step`], and expects the tool to fail with this exception or `exited with STATUS`.
    pub(crate) fn refused(&mut self, name: &str, tool: &str, args: &[&str], reason: &str) -> Result<()> {
        let run = self.step(name, tool, args)?;
        self.check_last(&run, run.status != 0, &[reason])
    }

    /// Runs a tool until it prints all of these, and records the last run.
    pub(crate) fn until(&mut self, name: &str, tool: &str, args: &[&str], printed: &[&str]) -> Result<ToolRun> {
        self.until_output(name, tool, args, |lines| {
            printed.iter().all(|words| lines.iter().any(|line| line.contains(words)))
        })
    }

    /// Runs a tool until it no longer prints this, and records the last run.
    pub(crate) fn until_not(&mut self, name: &str, tool: &str, args: &[&str], words: &str) -> Result<ToolRun> {
        self.until_output(name, tool, args, |lines| lines.iter().all(|line| !line.contains(words)))
    }

    /// Runs a tool until its lines fulfil a condition, and records the last run.
    pub(crate) fn until_output(
        &mut self,
        name: &str,
        tool: &str,
        args: &[&str],
        is_expected: impl Fn(&[String]) -> bool,
    ) -> Result<ToolRun> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let run = self.run(tool, args)?;
            if run.status == 0 && is_expected(&self.names.step(name, &run).lines) {
                self.record(name, &run)?;
                return Ok(run);
            }
            ensure!(Instant::now() < deadline, "{name}: not the expected output within {TIMEOUT:?}: {run:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Records a run.
    pub(crate) fn record(&mut self, name: &str, run: &ToolRun) -> Result<()> {
        ensure!(self.steps.iter().all(|step| step.name != name), "two steps have the name {name:?}");
        self.steps.push(self.names.step(name, run));
        Ok(())
    }

    /// Records lines that are not the output of a tool.
    pub(crate) fn record_lines(&mut self, name: &str, lines: &[String]) -> Result<()> {
        let run = ToolRun { status: 0, stdout: lines.join("\n"), stderr: String::new() };
        self.record(name, &run)
    }

    fn check_last(&mut self, run: &ToolRun, has_expected_status: bool, printed: &[&str]) -> Result<()> {
        let step = self.steps.last().context("a step was recorded")?;
        let missing = printed.iter().find(|words| !step.lines.iter().any(|line| line.contains(**words)));
        if !has_expected_status {
            self.errors.push(format!("{}: unexpected exit status: {run:?}", step.name));
        } else if let Some(words) = missing {
            self.errors.push(format!("{}: {words:?} is not in {run:?}", step.name));
        }
        Ok(())
    }

    /// Waits until the metadata fulfils a condition.
    pub(crate) fn wait_for(&self, what: &str, condition: impl Fn(&rdkafka::metadata::Metadata) -> bool) -> Result<()> {
        let client: BaseConsumer = odradek_client_tests::native::configuration(&self.bootstrap()).create()?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // This may fail while brokers start or stop.
            let metadata = client.fetch_metadata(None, Duration::from_secs(5));
            if metadata.as_ref().is_ok_and(&condition) {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("waiting for {what}: not within {TIMEOUT:?}");
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Waits until the metadata has `count` brokers, and all replicas are in sync if `in_sync` is set.
    pub(crate) fn wait_for_brokers(&self, count: usize, in_sync: bool) -> Result<()> {
        self.wait_for(&format!("{count} brokers"), |metadata| {
            let mut partitions = metadata.topics().iter().flat_map(rdkafka::metadata::MetadataTopic::partitions);
            metadata.brokers().len() == count
                && (!in_sync || partitions.all(|partition| partition.isr().len() == partition.replicas().len()))
        })
    }
}
