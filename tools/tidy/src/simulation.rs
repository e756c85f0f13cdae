// SPDX-License-Identifier: Apache-2.0
//! Keeps the simulated broker a thin layer over the shipped code
//! (docs/decisions/0031-the-simulation-runs-the-whole-broker.md). Must not read the disk.

use crate::SourceFile;

/// The files of the simulated broker start with this path.
const SIMULATED_BROKER: &str = "tests/sim/src/cluster/process";

/// Lines of these files together. A new task or job of the broker needs none, because the simulation starts the broker's own
/// tasks.
const MAX_LINES: usize = 1_500;

/// Ways to find out which bug is planted, or whether there is one.
const EVALUATIONS: &[&str] =
    &["Bug::", "Planted::", "planted.has(", "planted.is_", "planted ==", "planted !=", "enum Planted"];

fn simulated_broker(files: &[SourceFile]) -> impl Iterator<Item = &SourceFile> {
    files.iter().filter(|file| file.path.starts_with(SIMULATED_BROKER))
}

/// A simulated broker that has outgrown its limit, or that has moved to a place where this check cannot see it.
pub fn simulated_broker_too_long(files: &[SourceFile]) -> Vec<String> {
    match simulated_broker(files).map(|file| file.text.lines().count()).sum::<usize>() {
        0 => vec![format!("{SIMULATED_BROKER}: no such files; update the path in tools/tidy")],
        1..=MAX_LINES => Vec::new(),
        lines => vec![format!("{SIMULATED_BROKER}*: {lines} lines, at most {MAX_LINES}; share code with the broker")],
    }
}

/// Lines of the simulated broker that define or evaluate a planted bug. Finding such a bug would test only the checker.
pub fn bugs_in_the_simulated_broker(files: &[SourceFile]) -> Vec<String> {
    let mut complaints = Vec::new();
    for file in simulated_broker(files) {
        for (number, line) in (1..).zip(file.text.lines()) {
            let code = line.split("//").next().unwrap_or_default();
            if EVALUATIONS.iter().any(|text| code.contains(text)) {
                complaints.push(format!("{}:{number}: plant this bug in the product, beside the real rule", file.path));
            }
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_all_files_count_together() {
        let complaints = |second_path: &str, second_lines| {
            let first = SourceFile::new("tests/sim/src/cluster/process.rs", &"\n".repeat(MAX_LINES - 1));
            simulated_broker_too_long(&[first, SourceFile::new(second_path, &"\n".repeat(second_lines))]).len()
        };
        assert_eq!(complaints("tests/sim/src/cluster/process/a.rs", 1), 0);
        assert_eq!(complaints("tests/sim/src/cluster/process/a.rs", 2), 1);
        assert_eq!(complaints("tests/sim/src/cluster/world.rs", 2), 0);
        assert_eq!(simulated_broker_too_long(&[]).len(), 1);
    }

    #[test]
    fn the_simulated_broker_may_not_look_at_a_planted_bug() {
        for (code, expected) in [
            ("if let Some(Planted::Log(bug)) = self.planted { log.plant(bug) }", 1),
            ("// Not Planted::Forgotten.", 0),
            ("if matches!(self.planted, Some(Planted::Forgotten)) {", 1),
            ("if let Some(Planted::Log(_)) = self.planted {", 1),
            ("if bug == LogBug::Forgotten {", 1),
            ("if self.planted.is_some() {", 1),
        ] {
            let file = SourceFile::new("tests/sim/src/cluster/process/a.rs", code);
            assert_eq!(bugs_in_the_simulated_broker(&[file]).len(), expected, "{code}");
        }
    }
}
