// SPDX-License-Identifier: Apache-2.0
//! The results of parts with their conditions, as they are saved and printed. Pure functions.

use crate::figures::{self, Measure};
use crate::machine::Machine;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The results of one part. Each has its own conditions, since a run may replace only some parts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartReport {
    pub(crate) machine: Machine,
    /// The options of Apache Kafka's JVM.
    pub(crate) jvm_options: String,
    pub(crate) is_quick: bool,
    pub(crate) settings: Vec<String>,
    pub(crate) measures: Vec<Measure>,
    /// Duration of the part.
    pub(crate) seconds: f64,
}

/// The results by the name of their part.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) parts: BTreeMap<String, PartReport>,
}

impl Report {
    pub(crate) fn measures(&self) -> impl Iterator<Item = &Measure> {
        self.parts.values().flat_map(|part| &part.measures)
    }

    /// The figure with this key, and its part.
    pub(crate) fn find(&self, key: &str) -> Option<(&PartReport, &Measure)> {
        let has_key = |measure: &&Measure| measure.key.as_deref() == Some(key) && !measure.odradek.is_empty();
        self.parts.values().find_map(|part| Some((part, part.measures.iter().find(has_key)?)))
    }

    pub(crate) fn markdown(&self) -> String {
        let section = |(name, part): (&String, &PartReport)| {
            format!("## {name}\n\n- {}\n\n{}", part.conditions().join("\n- "), figures::table(&part.measures))
        };
        self.parts.iter().map(section).collect::<Vec<_>>().join("\n\n")
    }
}

impl PartReport {
    fn conditions(&self) -> Vec<String> {
        let Machine { date, commit, profile, processors, processor, memory_gigabytes, .. } = &self.machine;
        let Machine { kernel, file_system, open_files, kafka, java, .. } = &self.machine;
        let mut lines = self.warnings();
        lines.push(format!(
            "{date}, commit `{commit}`, profile {profile}, {:.0} s; {processors} × {processor}, {memory_gigabytes:.0} GB, \
             Linux {kernel}, {file_system}, at most {open_files} open files",
            self.seconds
        ));
        if self.measures.iter().any(|measure| !measure.kafka.is_empty()) {
            lines.push(format!("Apache Kafka {kafka} on Java {java} with `{}`", self.jvm_options));
        }
        lines.extend_from_slice(&self.settings);
        lines
    }

    /// Circumstances that make the figures unreliable.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warnings = [
            (self.is_quick, "--quick does not warm the brokers, so these figures are unfair to Apache Kafka."),
            (self.machine.is_busy(), "Other programs ran on this machine."),
            (matches!(self.machine.profile.as_str(), "debug" | "dev"), "This build of Odradek is not optimised."),
            (self.machine.file_system == "tmpfs", "The data is in memory, not on a disk."),
        ];
        warnings.iter().filter(|(applies, _)| *applies).map(|(_, text)| format!("**{text}**")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_above_the_table() {
        assert_eq!(PartReport::default().warnings(), Vec::<String>::new());
        let machine = Machine {
            file_system: "tmpfs".to_owned(),
            profile: "debug".to_owned(),
            busy_share: 0.5,
            ..Machine::default()
        };
        let part = PartReport { machine, is_quick: true, ..PartReport::default() };
        let text = Report { parts: [("single".to_owned(), part)].into() }.markdown();
        assert_eq!(text.lines().filter(|line| line.starts_with("- **")).count(), 4, "{text}");
    }
}
