// SPDX-License-Identifier: Apache-2.0
//! The temporary folder of a test's brokers, with their data and logs. Must not depend on the content of the files.

use crate::process::log_tail;
use anyhow::Result;
use std::path::Path;

/// A temporary folder. Dropping it removes it, unless `ODRADEK_CHECK_KEEP` is set, and prints the end of each log
/// in it if the test panics, `shows_logs` is set, or `ODRADEK_CHECK_LOGS` is.
#[derive(Debug)]
pub struct TestFolder {
    folder: tempfile::TempDir,
    pub(crate) shows_logs: bool,
}

impl TestFolder {
    /// Creates an empty folder with a unique name.
    pub fn create() -> Result<Self> {
        Ok(Self { folder: tempfile::Builder::new().prefix("odradek-check-").tempdir()?, shows_logs: false })
    }

    /// Valid until this value is dropped.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for TestFolder {
    fn drop(&mut self) {
        let is_set = |variable: &str| std::env::var_os(variable).is_some();
        let is_kept = is_set("ODRADEK_CHECK_KEEP");
        if is_kept {
            self.folder.disable_cleanup(true);
        }
        if !(is_kept || self.shows_logs || std::thread::panicking() || is_set("ODRADEK_CHECK_LOGS")) {
            return;
        }
        for entry in std::fs::read_dir(self.path()).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                #[expect(clippy::print_stderr, reason = "a failed test shows the logs of its brokers")]
                {
                    eprintln!("--- {} ends with:\n{}\n---", path.display(), log_tail(&path));
                }
            }
        }
    }
}
