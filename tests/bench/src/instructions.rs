// SPDX-License-Identifier: Apache-2.0
//! Counts the instructions of brokers with Valgrind's tool callgrind. Unlike a time, that count can show a difference of one
//! percent. It leaves out the kernel. The brokers become so slow that several of them keep their sessions only on an idle machine.

use anyhow::{Context, Result, ensure};
use odradek_harness::TestFolder;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

/// Counts for all processes that were started with its [launcher](Self::launcher).
pub(crate) struct InstructionCounter {
    folder: TestFolder,
}

impl InstructionCounter {
    pub(crate) fn new() -> Result<Self> {
        let version = Command::new("valgrind").arg("--version").output();
        version.context("counting instructions needs Valgrind; run `make setup-bench`")?;
        Ok(Self { folder: TestFolder::create()? })
    }

    /// The words before a broker's command line.
    pub(crate) fn launcher(&self) -> Vec<OsString> {
        let folder = self.folder.path().display();
        // Without fair scheduling, a busy thread can keep the thread that renews the lease from running.
        let script = format!(
            r#"touch "{folder}/$$.pid" && exec valgrind --quiet --tool=callgrind --fair-sched=yes \
               --callgrind-out-file="{folder}/%p.out" "$@""#
        );
        ["sh", "-c", &script, "sh"].map(OsString::from).to_vec()
    }

    /// The instructions that the processes execute during `work`.
    pub(crate) fn count(&self, work: impl FnOnce() -> Result<()>) -> Result<f64> {
        self.send("zero")?;
        work()?;
        self.send("dump")?;
        let mut total = 0.0;
        for dump in self.files()?.iter().filter(|path| path.to_string_lossy().contains(".out.")) {
            let text = std::fs::read_to_string(dump)?;
            let count = text.lines().find_map(|line| line.strip_prefix("totals: "));
            total += count.with_context(|| format!("{} has no total", dump.display()))?.trim().parse::<f64>()?;
            std::fs::remove_file(dump)?;
        }
        ensure!(total > 0.0, "callgrind has counted nothing");
        Ok(total)
    }

    /// Sends a command to callgrind in each process, and waits until it is done.
    fn send(&self, command: &str) -> Result<()> {
        for file in self.files()?.iter().filter(|path| path.extension().is_some_and(|extension| extension == "pid")) {
            let id = file.file_stem().unwrap_or_default().display();
            let output = Command::new("timeout").args(["60", "vgdb", &format!("--pid={id}"), command]).output()?;
            ensure!(output.status.success(), "vgdb {command} failed: {}", String::from_utf8_lossy(&output.stderr));
        }
        Ok(())
    }

    fn files(&self) -> Result<Vec<PathBuf>> {
        std::fs::read_dir(self.folder.path())?.map(|entry| Ok(entry?.path())).collect()
    }
}
