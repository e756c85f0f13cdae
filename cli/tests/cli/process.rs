// SPDX-License-Identifier: Apache-2.0
//! Shared by the tests: runs `odradek dev` and other commands.
use std::cell::Cell;
use std::path::PathBuf;
use std::process::{Command, Output};

use odradek_harness::{DevBuilder, DevCluster, Process, TIMEOUT, TestFolder, wait_until};
use rustix::process::Signal;

pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_odradek");

pub(crate) struct Dev {
    pub(crate) process: Process,
    pub(crate) ready: serde_json::Value,
    _folder: TestFolder,
}

impl Dev {
    pub(crate) fn start(arguments: &[&str]) -> Self {
        Self::start_with(DevBuilder::default().args(arguments))
    }

    /// Also returns the lines for the user on the standard error, without the brokers' logs.
    pub(crate) fn start_with_messages(arguments: &[&str]) -> (Self, Messages) {
        let dev = Self::start(arguments);
        let messages = Messages { log: dev.process.log().to_owned(), seen: Cell::new(0) };
        (dev, messages)
    }

    pub(crate) fn start_with(builder: DevBuilder) -> Self {
        let DevCluster { process, ready, folder } = builder.program(BINARY).listen("localhost:0").start().unwrap();
        Self { process, ready, _folder: folder }
    }

    pub(crate) fn bootstrap(&self) -> &str {
        self.ready["bootstrapServers"].as_str().unwrap()
    }

    /// Empty without a registry.
    pub(crate) fn registry_url(&self) -> &str {
        self.ready["schemaRegistry"].as_str().unwrap_or_default()
    }

    pub(crate) fn stop(mut self) -> Option<i32> {
        self.terminate()
    }

    /// Like [`Self::stop`], but the temporary files that the process leaves stay until this value is dropped.
    pub(crate) fn terminate(&mut self) -> Option<i32> {
        // With `--exec` the process may have exited already.
        if self.process.check_running().is_ok() {
            self.process.signal(Signal::TERM).unwrap();
        }
        self.process.wait(TIMEOUT).unwrap().code()
    }

    /// Runs `odradek dev broker` for this instance.
    pub(crate) fn broker(&self, arguments: &[&str]) -> Output {
        let control = self.ready["control"].as_str().unwrap();
        run(&[&["dev", "broker", "--control", control, "--output", "json"], arguments].concat())
    }

    /// Like [`Self::broker`], but expects success and returns the state of the brokers.
    pub(crate) fn brokers(&self, arguments: &[&str]) -> serde_json::Value {
        let output = self.broker(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }
}

/// The lines that `odradek dev` prints for the user while it runs.
pub(crate) struct Messages {
    log: PathBuf,
    seen: Cell<usize>,
}

impl Messages {
    /// Waits for the next line, which has to contain `text`.
    pub(crate) fn expect(&self, text: &str) {
        let next = || {
            let log = std::fs::read_to_string(&self.log).unwrap();
            let is_message = |line: &&str| line.starts_with("odradek dev: ") && line.ends_with('\n');
            log.split_inclusive('\n').filter(is_message).nth(self.seen.get()).map(str::to_owned)
        };
        wait_until(text, || next().is_some());
        let line = next().unwrap();
        self.seen.set(self.seen.get() + 1);
        assert!(line.contains(text), "{text:?} expected: {line}");
    }
}

pub(crate) fn run(arguments: &[&str]) -> Output {
    Command::new(BINARY).args(arguments).output().unwrap()
}

pub(crate) fn error_line(output: &Output) -> String {
    let text = String::from_utf8(output.stderr.clone()).unwrap();
    assert_eq!(text.lines().count(), 1, "{text}");
    text
}
