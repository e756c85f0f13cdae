// SPDX-License-Identifier: Apache-2.0
//! A command of `odradek` that serves HTTP, as a process with a second port for probes and metrics.

use crate::process::{Process, launched_by};
use crate::test_folder::TestFolder;
use crate::wait::TIMEOUT;
use crate::{binary, http, metrics, ports};
use anyhow::{Context, Result, ensure};
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

/// The client of a service.
pub trait ServiceApi {
    /// The command of `odradek` that serves the API.
    const COMMAND: &str;

    /// The client for this port of 127.0.0.1.
    fn on_loopback(port: u16) -> Self;
}

/// A running service. Dropping it kills the process.
#[derive(Debug)]
pub struct ServiceProcess<Api> {
    /// Its log has both outputs.
    pub process: Process,
    /// Without a login.
    pub api: Api,
    /// The port of probes and metrics.
    pub metrics: SocketAddr,
    /// Dropped after the process.
    launch: Launch,
}

#[derive(Debug)]
struct Launch {
    launcher: Vec<OsString>,
    command: &'static str,
    arguments: Vec<String>,
    folder: TestFolder,
}

impl Launch {
    fn start(&self) -> Result<Process> {
        let mut command = launched_by(&self.launcher, Command::new(binary::odradek()?));
        command.arg(self.command).args(&self.arguments);
        let log = self.folder.path().join(self.command).with_extension("log");
        Process::start(&format!("odradek {}", self.command), command, &log)
    }
}

impl<Api: ServiceApi> ServiceProcess<Api> {
    /// Starts an instance on free ports, and waits until it is ready. `arguments` name the cluster.
    pub fn start(arguments: &[&str]) -> Result<Self> {
        Self::start_launched_by(&[], arguments)
    }

    /// As [`Self::start`], through a command such as `env NAME=VALUE` or `taskset -c 0`.
    pub fn start_launched_by(launcher: &[&str], arguments: &[&str]) -> Result<Self> {
        let mut service = Self::spawn_launched_by(launcher, arguments)?;
        service.wait_until_ready()?;
        Ok(service)
    }

    /// As [`Self::start`], without waiting.
    pub fn spawn(arguments: &[&str]) -> Result<Self> {
        Self::spawn_launched_by(&[], arguments)
    }

    /// As [`Self::start_launched_by`], for replicas that find each other by `--peers`.
    pub fn start_replicas<const N: usize>(launcher: &[&str], arguments: &[&str]) -> Result<[Self; N]> {
        let (apis, metrics) = (ports::free::<N>()?, ports::free::<N>()?);
        let peers = apis.map(|port| format!("127.0.0.1:{port}")).join(",");
        let arguments = [arguments, &["--peers", &peers]].concat();
        let spawn = |index: usize| Self::spawn_on([apis[index], metrics[index]], launcher, &arguments);
        let mut replicas = (0..N).map(spawn).collect::<Result<Vec<_>>>()?;
        replicas.iter_mut().try_for_each(Self::wait_until_ready)?;
        replicas.try_into().ok().context("a replica is missing")
    }

    fn spawn_launched_by(launcher: &[&str], arguments: &[&str]) -> Result<Self> {
        Self::spawn_on(ports::free()?, launcher, arguments)
    }

    fn spawn_on(ports: [u16; 2], launcher: &[&str], arguments: &[&str]) -> Result<Self> {
        let [api, metrics] = ports.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let mut arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
        arguments.extend([format!("--listen={api}"), format!("--metrics-listen={metrics}")]);
        let launcher = launcher.iter().map(OsString::from).collect();
        let launch = Launch { launcher, command: Api::COMMAND, arguments, folder: TestFolder::create()? };
        Ok(Self { process: launch.start()?, api: Api::on_loopback(api.port()), metrics, launch })
    }

    /// Kills the process if it runs, starts another one on the same ports, and waits until that is ready.
    pub fn restart(&mut self) -> Result<()> {
        self.process.kill();
        self.process = self.launch.start()?;
        self.wait_until_ready()
    }

    /// Waits until `/readyz` succeeds.
    pub fn wait_until_ready(&mut self) -> Result<()> {
        self.process.eventually(TIMEOUT, || {
            let response = http::get(self.metrics, "/readyz")?;
            ensure!(response.status == 200, "the {} is not ready: {}", Api::COMMAND, response.body);
            Ok(())
        })
    }

    /// The value of a metric; `name` includes its labels.
    pub fn metric(&self, name: &str) -> Result<f64> {
        metrics::value(&http::get(self.metrics, "/metrics")?.body, name).with_context(|| format!("no metric {name}"))
    }
}
