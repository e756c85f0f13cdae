// SPDX-License-Identifier: Apache-2.0
//! Reads the tables of changes in which each section has a template.

/// Two versions, and the expected verdicts backward and forward.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) texts: [String; 2],
    pub(crate) verdicts: [&'static str; 2],
}

pub(crate) fn changes(table: &'static str) -> Vec<Change> {
    let mut changes = Vec::new();
    for section in table.split("\nsource: ").skip(1) {
        let lines: Vec<_> = section.lines().collect();
        for row in &lines[2..] {
            let cells: Vec<_> = row.split(" | ").collect();
            let texts = [cells[0], cells[1]].map(|part| lines[1].replace('$', part.trim_start_matches('-')));
            changes.push(Change { texts, verdicts: [cells[2], cells[3]] });
        }
    }
    changes
}
