// SPDX-License-Identifier: Apache-2.0
//! The code blocks of docs/guides/migrate.md and docs/guides/mirror-maker.md, and a shell with the programs that they call.

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::{Process, checkout, eventually, program, programs, tools};
use std::cell::Cell;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const PAGE: &str = concat!(
    include_str!("../../../../../../docs/guides/migrate.md"),
    include_str!("../../../../../../docs/guides/mirror-maker.md")
);
/// Timeout of each step.
pub(super) const TIMEOUT: Duration = Duration::from_mins(5);

/// The scripts of Kafka's tools, with their main classes.
const SCRIPTS: [(&str, &str); 5] = [
    ("kafka-configs.sh", tools::CONFIGS),
    ("kafka-delete-records.sh", tools::DELETE_RECORDS),
    ("kafka-producer-perf-test.sh", "org.apache.kafka.tools.ProducerPerformance"),
    ("kafka-verifiable-consumer.sh", "org.apache.kafka.tools.VerifiableConsumer"),
    ("kafka-verifiable-producer.sh", "org.apache.kafka.tools.VerifiableProducer"),
];

/// The code blocks of the page, each with whether the check has used it.
pub(super) struct Page(Vec<(String, Cell<bool>)>);

impl Page {
    /// Reads the page, with this address of Kafka.
    pub(super) fn new(kafka: &str) -> Self {
        let page = PAGE.replace("kafka.example.com:9092", kafka);
        let blocks = page.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        Self(blocks.map(|(_language, text)| (text.to_owned(), Cell::new(false))).collect())
    }

    /// The only block that contains `part`.
    pub(super) fn block(&self, part: &str) -> Result<&str> {
        let found: Vec<_> = self.0.iter().filter(|(text, _)| text.contains(part)).collect();
        let [(text, is_used)] = found[..] else { bail!("{} blocks of the guides contain {part:?}", found.len()) };
        is_used.set(true);
        Ok(text)
    }

    /// The blocks that the check has not used.
    pub(super) fn unused(&self) -> Vec<&str> {
        self.0.iter().filter(|(_, is_used)| !is_used.get()).map(|(text, _)| text.as_str()).collect()
    }
}

/// A folder in which bash runs. `ODRADEK_CHECK_KEEP` keeps it.
pub(super) struct Shell(tempfile::TempDir);

impl Shell {
    pub(super) fn new() -> Result<Self> {
        let is_kept = std::env::var_os("ODRADEK_CHECK_KEEP").is_some();
        let shell = Self(tempfile::Builder::new().prefix("odradek-migration-").disable_cleanup(is_kept).tempdir()?);
        let bin = shell.path("bin");
        std::fs::create_dir(&bin)?;
        for (name, main_class) in SCRIPTS {
            programs::write_tool_script(&bin.join(name), main_class)?;
        }
        symlink(program("odradek", "ODRADEK_BIN")?.canonicalize()?, bin.join("real-odradek"))?;
        for name in ["kubectl", "odradek"] {
            symlink(checkout().join("tests/clients/tests/clients/ecosystem/migration").join(name), bin.join(name))?;
        }
        symlink(checkout().join("manifests"), shell.path("manifests"))?;
        Ok(shell)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> Result<String> {
        std::fs::read_to_string(self.path(name)).with_context(|| format!("reading {name}"))
    }

    pub(super) fn write(&self, name: &str, text: &str) -> Result<()> {
        std::fs::write(self.path(name), text).with_context(|| format!("writing {name}"))
    }

    fn command(&self, script: &str) -> Result<Command> {
        let mut command = Command::new("bash");
        command.args(["-e", "-o", "pipefail", "-c", script]).current_dir(self.0.path());
        command.env("PATH", format!("{}:{}", self.path("bin").display(), std::env::var("PATH")?));
        Ok(command)
    }

    /// Starts one command, which gets the signals of the process. Its output is appended to the file `log`.
    pub(super) fn start(&self, command: &str, log: &str) -> Result<Process> {
        let command = command.trim();
        Process::start(command, self.command(&format!("exec {command}"))?, &self.path(log))
    }

    /// Runs commands until the first one fails, and returns their standard output. An error has their standard error.
    pub(super) fn run(&self, script: &str) -> Result<String> {
        self.write("stderr", "")?;
        let command = self.command(&format!("exec >stdout\n{script}"))?;
        let mut process = Process::start(script, command, &self.path("stderr"))?;
        let status = process.wait(TIMEOUT)?;
        ensure!(status.success(), "{status}: {script}\n{}", process.log_tail());
        self.read("stdout")
    }

    /// Repeats commands until they succeed with an output that `is_expected`.
    pub(super) fn repeat(&self, script: &str, is_expected: impl Fn(&str) -> bool) -> Result<()> {
        wait(script, || {
            let output = self.run(script)?;
            ensure!(is_expected(&output), "the output is {output}");
            Ok(())
        })
    }
}

/// Repeats an attempt until it succeeds. Returns the last error after the timeout.
pub(super) fn wait<T>(expectation: &str, attempt: impl FnMut() -> Result<T>) -> Result<T> {
    eventually(TIMEOUT, attempt).context(expectation.to_owned())
}
