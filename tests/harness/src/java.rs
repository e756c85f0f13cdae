// SPDX-License-Identifier: Apache-2.0
//! Runs Apache Kafka's command line tools and the Java classes of `tests/clients/java` in one JVM. `ToolRunner.java`
//! has the reason.

use crate::jars::{apache_kafka_classpath, compile_classes, java};
use anyhow::{Context, Result, bail, ensure};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

/// Default timeout of a tool. A round trip of 10,000 records takes seconds.
const RUN_TIMEOUT: Duration = Duration::from_mins(3);

/// A JVM that runs tools one after another. Dropping it kills the JVM.
#[derive(Debug)]
pub struct JavaTools {
    process: Child,
    commands: ChildStdin,
    responses: Receiver<String>,
    folder: tempfile::TempDir,
    runs: u32,
}

/// The result of a tool.
#[derive(Clone, Debug)]
pub struct ToolRun {
    /// Exit status.
    pub status: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard error, which includes the logs of libraries.
    pub stderr: String,
}

impl JavaTools {
    /// Compiles the Java sources of `tests/clients/java` and starts the JVM.
    ///
    /// # Errors
    /// Apache Kafka's jars are missing, or `java` or `javac` fails.
    pub fn start() -> Result<Self> {
        Self::start_with(&[])
    }

    /// As [`JavaTools::start`], with further options of the JVM.
    ///
    /// # Errors
    /// As [`JavaTools::start`].
    pub fn start_with(options: &[&str]) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let mut jars = apache_kafka_classpath()?;
        let classes = compile(&jars, folder.path())?;
        let is_tools = |path: &Path| {
            path.file_name()
                .and_then(|name| name.to_str())
                .is_some_and(|name| name.starts_with("kafka-tools-") && !name.starts_with("kafka-tools-api-"))
        };
        let tools: Vec<PathBuf> = jars.iter().filter(|path| is_tools(path)).cloned().collect();
        ensure!(tools.len() == 1, "one jar of tools expected, not {tools:?}");
        jars.retain(|path| !is_tools(path));
        let runner = folder.path().join("runner");
        jars.insert(0, runner);
        let mut process = java(&jars)?
            // Faster for short runs: no optimising compiler, no parallel collector.
            .args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"])
            .args(options)
            .arg("ToolRunner")
            .args(tools)
            .arg(classes)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .context("starting java")?;
        let commands = process.stdin.take().context("stdin is a pipe")?;
        let stdout = process.stdout.take().context("stdout is a pipe")?;
        // The JVM prints one line for each run, which is read before the next run starts, so the channel has one
        // line at most.
        let (sender, responses) = channel();
        std::thread::spawn(move || {
            BufReader::new(stdout).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { process, commands, responses, folder, runs: 0 })
    }

    /// Runs `main_class` with `args`, and with `input` as its standard input. A failure of the tool is in its exit
    /// status.
    ///
    /// # Errors
    /// The JVM has exited, or the tool takes longer than three minutes.
    pub fn run(&mut self, main_class: &str, args: &[&str], input: &str) -> Result<ToolRun> {
        self.run_within(RUN_TIMEOUT, main_class, args, input)
    }

    /// As [`JavaTools::run`], with another timeout.
    ///
    /// # Errors
    /// The JVM has exited, or the tool takes longer than `limit`.
    pub fn run_within(&mut self, limit: Duration, main_class: &str, args: &[&str], input: &str) -> Result<ToolRun> {
        self.runs += 1;
        let file = |what: &str| self.folder.path().join(format!("{}.{what}", self.runs));
        let (stdin, stdout, stderr) = (file("in"), file("out"), file("err"));
        std::fs::write(&stdin, input)?;
        let mut fields = vec![
            stdin.to_str().context("temporary folder's name")?,
            stdout.to_str().context("temporary folder's name")?,
            stderr.to_str().context("temporary folder's name")?,
            main_class,
        ];
        fields.extend(args);
        ensure!(fields.iter().all(|field| !field.contains(['\t', '\n'])), "an argument with a tab or line end");
        writeln!(self.commands, "{}", fields.join("\t"))?;
        self.commands.flush()?;
        let response = match self.responses.recv_timeout(limit) {
            Ok(response) => response,
            Err(RecvTimeoutError::Timeout) => {
                let stderr = std::fs::read_to_string(&stderr).unwrap_or_default();
                bail!("{main_class} {args:?} did not exit within {limit:?}; stderr: {stderr}")
            }
            Err(RecvTimeoutError::Disconnected) => bail!("the JVM exited in {main_class}"),
        };
        let status = response
            .strip_prefix("exit ")
            .and_then(|status| status.parse().ok())
            .with_context(|| format!("unexpected response {response:?}"))?;
        Ok(ToolRun { status, stdout: std::fs::read_to_string(&stdout)?, stderr: std::fs::read_to_string(&stderr)? })
    }

    /// As [`JavaTools::run`], but a failure of the tool is an error.
    ///
    /// # Errors
    /// As [`JavaTools::run`], or the exit status is not 0; with the output.
    pub fn expect_success(&mut self, main_class: &str, args: &[&str], input: &str) -> Result<ToolRun> {
        self.run(main_class, args, input)?.succeeded(&format!("{main_class} {args:?}"))
    }
}

impl ToolRun {
    /// Returns the same run if it succeeded.
    ///
    /// # Errors
    /// The exit status is not 0; with `name` and the output.
    pub fn succeeded(self, name: &str) -> Result<Self> {
        ensure!(
            self.status == 0,
            "{name} exited with {}\nstdout: {}\nstderr: {}",
            self.status,
            self.stdout,
            self.stderr
        );
        Ok(self)
    }
}

impl Drop for JavaTools {
    fn drop(&mut self) {
        // Both fail only if the JVM has exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Compiles the runner and the other classes into two folders in `folder`, and returns the second.
fn compile(jars: &[PathBuf], folder: &Path) -> Result<PathBuf> {
    compile_classes(jars, &["ToolRunner"], &folder.join("runner"))?;
    let checks = folder.join("checks");
    let names = [
        "AdminChecks",
        "AuthorizationChecks",
        "BrokerSettings",
        "Connections",
        "FailoverChecks",
        "GroupChecks",
        "TransactionalLoad",
    ];
    compile_classes(jars, &names, &checks)?;
    Ok(checks)
}
