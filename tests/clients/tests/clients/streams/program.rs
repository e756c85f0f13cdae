// SPDX-License-Identifier: Apache-2.0
//! An instance of a program on Kafka Streams with `processing.guarantee=exactly_once_v2`, which keeps its state across restarts.

use anyhow::{Context, Result, ensure};
use odradek_harness::{Process, TIMEOUT, TestFolder, programs};
use std::path::Path;

/// A killed member holds its partitions until its session ends, by default for 45 s.
pub(crate) const CLASSIC_PROTOCOL: &str = "group.protocol=classic\nsession.timeout.ms=10000";
pub(crate) const STREAMS_PROTOCOL: &str = "group.protocol=streams";

const PROPERTIES: &str = "streams.properties";

#[derive(Clone, Copy)]
pub(crate) struct StreamsProgram {
    pub(crate) main_class: &'static str,
    /// They follow the file with the settings.
    pub(crate) arguments: &'static [&'static str],
}

pub(crate) struct Instance {
    program: StreamsProgram,
    // Dropped before the folder.
    pub(crate) process: Process,
    folder: TestFolder,
    starts: u32,
}

impl StreamsProgram {
    /// `settings` are lines of a properties file, and override the common ones.
    pub(crate) fn start(self, bootstrap: &str, settings: &str) -> Result<Instance> {
        let folder = TestFolder::create()?;
        let settings = format!(
            "bootstrap.servers={bootstrap}\n\
             processing.guarantee=exactly_once_v2\n\
             replication.factor=3\n\
             state.dir={}\n\
             {settings}\n",
            folder.path().join("state").display()
        );
        std::fs::write(folder.path().join(PROPERTIES), settings)?;
        Ok(Instance { program: self, process: self.spawn(folder.path(), 1)?, folder, starts: 1 })
    }

    fn spawn(self, folder: &Path, start: u32) -> Result<Process> {
        let file = folder.join(PROPERTIES);
        let arguments = [&[file.to_str().context("temporary folder's name")?], self.arguments].concat();
        programs::start_streams(self.main_class, &arguments, &folder.join(format!("start-{start}.log")))
    }
}

impl Instance {
    /// After a fatal error the process may still run, while other instances take over its tasks.
    pub(crate) fn check_running(&mut self) -> Result<()> {
        let has_failed = self.output()?.contains("The streams client is going to shut down now");
        ensure!(!has_failed, "{} has failed: {}", self.program.main_class, self.process.log_tail());
        self.process.check_running()
    }

    pub(crate) fn kill(&mut self) -> Result<()> {
        self.check_running()?;
        self.process.kill();
        Ok(())
    }

    pub(crate) fn terminate(&mut self) -> Result<()> {
        self.check_running()?;
        self.process.terminate(TIMEOUT).map(drop)
    }

    pub(crate) fn start_again(&mut self) -> Result<()> {
        self.starts += 1;
        self.process = self.program.spawn(self.folder.path(), self.starts)?;
        Ok(())
    }

    /// The output since the last start.
    pub(crate) fn output(&self) -> Result<String> {
        Ok(std::fs::read_to_string(self.process.log())?)
    }
}
