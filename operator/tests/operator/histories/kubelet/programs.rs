// SPDX-License-Identifier: Apache-2.0
//! Runs the container of a registry, a proxy, a worker or a capture as a process.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use odradek_harness::jars::connect_classpath;
use odradek_harness::{Process, launched_by, program, programs};

use super::volumes::Sandbox;
use crate::histories::logins::call;
use crate::histories::resources::{CAPTURE_POD, WORKERS, items, name, text};

/// Minimum time between the starts of a process that keeps ending.
const RESTART_BACKOFF: Duration = Duration::from_secs(3);

pub(super) struct Program {
    process: Process,
    started: Instant,
    has_been_ready: bool,
}

impl Program {
    pub(super) fn start(sandbox: &Sandbox) -> Result<Self> {
        let (pod, container) = (name(&sandbox.pod), &sandbox.pod["spec"]["containers"][0]);
        let command = if pod.starts_with(WORKERS) {
            std::fs::create_dir_all(sandbox.localize("/plugins"))?;
            let logging = items(&container["env"]).find(|variable| variable["name"] == "KAFKA_LOG4J_OPTS").unwrap();
            let [logging, file] = [&logging["value"], &container["command"][1]].map(|of| sandbox.localize(text(of)));
            let main_class = "org.apache.kafka.connect.cli.ConnectDistributed";
            // The options of the JVM have to precede the main class.
            let rest = [
                "-XX:+UnlockDiagnosticVMOptions",
                "-XX:-BytecodeVerificationRemote",
                "-XX:-UsePerfData",
                "-Xms256m",
                main_class,
                &file,
            ];
            let mut command = programs::command(&connect_classpath()?, &logging, &rest)?;
            command.env("POD_NAME", pod);
            command
        } else {
            let mut command = Command::new(program("odradek", "ODRADEK_BIN")?);
            command.args(items(&container["args"]).map(|argument| sandbox.localize(text(argument))));
            launched_by(&["setpriv", "--pdeathsig", "KILL"].map(Into::into), command)
        };
        let process = Process::start(pod, command, format!("{}/log", sandbox.root).as_ref())?;
        Ok(Self { process, started: Instant::now(), has_been_ready: false })
    }

    /// Whether the process runs and has passed its readiness probe once. Restarts a process that has ended.
    pub(super) async fn probe(&mut self, sandbox: &Sandbox) -> Result<bool> {
        if self.process.check_running().is_err() {
            if self.started.elapsed() > RESTART_BACKOFF {
                *self = Self::start(sandbox)?;
            }
            return Ok(false);
        }
        // A capture is not ready while a table has stopped.
        if !self.has_been_ready || name(&sandbox.pod).starts_with(CAPTURE_POD) {
            let is_worker = name(&sandbox.pod).starts_with(WORKERS);
            let (port, request) = if is_worker { (8083, "GET /health") } else { (9404, "GET /readyz") };
            let response = call((sandbox.address, port), request, None, "").await;
            self.has_been_ready = response.is_ok_and(|response| response.status == 200);
        }
        Ok(self.has_been_ready)
    }

    pub(super) fn log_tail(&self) -> String {
        self.process.log_tail()
    }
}
