// SPDX-License-Identifier: Apache-2.0
//! Shows the progress of long commands on the standard error. Bars appear only on a terminal.
use std::io::{self, IsTerminal as _, Write as _};

use crate::output::{self, size};

/// Characters of the progress bar.
const BAR_WIDTH: u64 = 40;

/// A line that is drawn over its previous version, and erased when this value is dropped.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    shown: String,
    last_problem: String,
}

impl Progress {
    pub(crate) fn show_bytes(&mut self, done: u64, total: u64) {
        self.show(bytes_line(done, total));
    }

    /// Shows a stage of a restore, as the controller reports it. Each new problem gets a line that stays.
    pub(crate) fn show_restore(&mut self, stage: &str, done: u64, total: u64, problem: Option<&str>) {
        if let Some(problem) = problem.filter(|problem| *problem != self.last_problem) {
            self.show(String::new());
            output::note(&format!("odradek: the restore is blocked, and is being retried: {problem}"));
            problem.clone_into(&mut self.last_problem);
        }
        self.show(match (stage, total) {
            ("Copying", 1..) => format!("Copying {}", bytes_line(done, total)),
            (_, 1..) => format!("{} {}", output::escaped(stage), bar(done, total)),
            (_, 0) => output::escaped(stage),
        });
    }

    /// Replaces the line, which has to fit into the width of a terminal.
    pub(crate) fn show(&mut self, line: String) {
        if line != self.shown && io::stderr().is_terminal() {
            let _ = write!(io::stderr(), "\r{}\r{line}", " ".repeat(self.shown.len()));
        }
        self.shown = line;
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.show(String::new());
    }
}

fn bytes_line(done: u64, total: u64) -> String {
    format!("{} of {}", bar(done, total), size(total as i64))
}

fn bar(done: u64, total: u64) -> String {
    let share = |of: u64| done.min(total).saturating_mul(of).checked_div(total).unwrap_or(of);
    let (filled, empty) = (share(BAR_WIDTH) as usize, (BAR_WIDTH - share(BAR_WIDTH)) as usize);
    format!("[{}{}] {:>3}%", "#".repeat(filled), "-".repeat(empty), share(100))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_bar_keeps_its_width() {
        assert_eq!(bytes_line(512, 2048), format!("[{}{}]  25% of 2.0 KiB", "#".repeat(10), "-".repeat(30)));
        assert_eq!(bytes_line(0, 0), format!("[{}] 100% of 0 B", "#".repeat(40)));
        assert_eq!(bar(u64::MAX, u64::MAX).len(), bar(0, 1).len());
    }
}
