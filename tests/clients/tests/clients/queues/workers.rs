// SPDX-License-Identifier: Apache-2.0
//! The workers of a queue as processes, which can be killed.
//!
//! Their arguments are the brokers, the name of both topic and group, the milliseconds of work for each poll, and for Java the
//! number of threads. The key of a job is its number, and its value names the acknowledgement that it gets and the milliseconds
//! of work that it adds. Each poll prints three lines
//! `EVENT TIME_MS NUMBER:DELIVERY_COUNT...`: `received`, `sent` before the acknowledgements, and `confirmed` for those
//! that have succeeded.

use crate::franz_go;
use anyhow::{Context, Result};
use odradek_harness::{Process, TestFolder, apache_kafka_classpath, checkout, jars, launched_by, programs};
use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::process::Command;

/// So that kills find workers that hold jobs.
const WORK_MS: &str = "25";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    Java { threads: u32 },
    Python,
    FranzGo,
}

struct Worker {
    process: Process,
    output: File,
    /// The start of a line whose end is not written yet.
    unparsed: String,
    client: Client,
    is_running: bool,
}

/// Dropping it kills the workers.
pub(crate) struct Workers {
    bootstrap: String,
    queue: &'static str,
    // Dropped before the folder.
    started: Vec<Worker>,
    folder: TestFolder,
}

impl Workers {
    pub(crate) fn new(bootstrap: &str, queue: &'static str) -> Result<Self> {
        Ok(Self { bootstrap: bootstrap.to_owned(), queue, started: Vec::new(), folder: TestFolder::create()? })
    }

    /// Compiles the program at its first use.
    fn command(&self, client: Client) -> Result<Command> {
        let (folder, arguments) = (self.folder.path(), [&self.bootstrap, self.queue, WORK_MS]);
        let mut command = match client {
            Client::Java { threads } => {
                let mut classpath = apache_kafka_classpath()?;
                if !folder.join("QueueWorkers.class").exists() {
                    jars::compile_classes(&classpath, &["QueueWorkers"], folder)?;
                }
                classpath.push(folder.to_owned());
                let mut command = programs::command(&classpath, "QueueWorkers", &arguments)?;
                command.arg(threads.to_string());
                return Ok(command);
            }
            Client::Python => {
                let mut command = Command::new(jars::python()?);
                command.arg(checkout().join("tests/clients/python/queue_worker.py"));
                command
            }
            Client::FranzGo => Command::new(franz_go::build("./worker", folder)?),
        };
        command.args(arguments);
        // The worker ends with this process, also when this one is killed.
        Ok(launched_by(&["setpriv", "--pdeathsig", "KILL"].map(OsString::from), command))
    }

    /// Does not wait for an assignment.
    pub(crate) fn start(&mut self, client: Client) -> Result<()> {
        let number = self.started.len();
        let [events, log] = ["txt", "log"].map(|ending| self.folder.path().join(format!("worker-{number}.{ending}")));
        let mut command = self.command(client)?;
        command.stdout(File::create(&events)?).stderr(File::create(&log)?);
        let process = Process::spawn(&format!("worker {number}, {client:?},"), command, &log)?;
        let output = File::open(events)?;
        self.started.push(Worker { process, output, unparsed: String::new(), client, is_running: true });
        Ok(())
    }

    /// Kills the process that has run longest, and starts another one with the same client.
    pub(crate) fn replace_oldest(&mut self) -> Result<Client> {
        let worker = self.started.iter_mut().find(|worker| worker.is_running).context("no worker runs")?;
        worker.process.check_running()?;
        worker.process.kill();
        worker.is_running = false;
        let client = worker.client;
        self.start(client)?;
        Ok(client)
    }

    /// Passes each new line to `add`, with the client that has printed it. Fails if a worker has exited by itself.
    pub(crate) fn read_events(&mut self, mut add: impl FnMut(Client, &str) -> Result<()>) -> Result<()> {
        for worker in &mut self.started {
            if worker.is_running {
                worker.process.check_running()?;
            }
            worker.output.read_to_string(&mut worker.unparsed)?;
            let end = worker.unparsed.rfind('\n').map_or(0, |at| at + 1);
            for line in worker.unparsed.drain(..end).as_str().lines() {
                add(worker.client, line).with_context(|| format!("{}: {line}", worker.process.log().display()))?;
            }
        }
        Ok(())
    }
}
