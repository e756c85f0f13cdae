// SPDX-License-Identifier: Apache-2.0
//! Keeps the simulated broker a thin layer over the shipped code
//! (docs/decisions/0030-background-jobs-are-shared-with-the-simulation.md). Must not read the disk.

use crate::SourceFile;

/// The files of the simulated broker start with this path.
const SIMULATED_BROKER: &str = "tests/sim/src/cluster/process";

/// Lines of these files together. Lower it whenever more code is shared. Do not raise it for a new job: write the job in
/// `broker/replication`, where the broker and the simulation both run it.
const MAX_LINES: usize = 4_405;

/// Ways to find out which bug is planted, or whether there is one.
const EVALUATIONS: &[&str] = &["Bug::", "planted.has(", "planted.is_", "planted ==", "planted !=", "enum Planted"];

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
/// The simulated broker may match `Planted::Crate(bug)`, in order to hand `bug` to the product.
pub fn bugs_in_the_simulated_broker(files: &[SourceFile]) -> Vec<String> {
    let is_handover = |rest: &str| rest.trim_start_matches(char::is_alphanumeric).starts_with("(bug)");
    let mut complaints = Vec::new();
    for file in simulated_broker(files) {
        for (number, line) in (1..).zip(file.text.lines()) {
            let code = line.split("//").next().unwrap_or_default();
            if EVALUATIONS.iter().any(|text| code.contains(text)) || !code.split("Planted::").skip(1).all(is_handover) {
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
    fn a_bug_may_only_be_handed_to_the_product() {
        for (code, expected) in [
            ("if let Some(Planted::Log(bug)) = self.planted { log.plant(bug) }", 0),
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
