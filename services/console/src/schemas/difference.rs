// SPDX-License-Identifier: Apache-2.0
//! What has changed between two versions, line by line.
use std::fmt::Write as _;

use odradek_registry_client::Definition;
use schemars::JsonSchema;
use serde::Serialize;

/// The rest of a longer text counts as one line. A browser lays out twice as many elements in about a second.
const MAX_LINES: usize = 10_000;
/// Pairs of lines between the first and the last change that are compared: 2 MiB and some milliseconds. Beyond it all these
/// lines count as changed.
const MAX_PAIRS: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum LineChange {
    Same,
    Removed,
    Added,
}

/// A line of one of two versions, or of both.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct SchemaLine {
    /// What has happened to the line.
    pub(super) change: LineChange,
    /// The text of the line, without the line break.
    pub(super) text: String,
}

pub(super) fn between(old: &Definition, new: &Definition) -> Vec<SchemaLine> {
    compare(&text_of(old), &text_of(new))
}

/// All that makes a new version.
fn text_of(definition: &Definition) -> String {
    let mut text = format!("format {}\n", definition.format());
    for one in definition.references.iter().flatten() {
        let _ = writeln!(text, "reference {}: version {} of {}", one.name, one.version, one.subject);
    }
    for (name, value) in [("metadata", &definition.metadata), ("ruleSet", &definition.rule_set)] {
        if let Some(value) = value {
            let _ = writeln!(text, "{name} {value}");
        }
    }
    text + definition.indented().trim_end()
}

/// Keeps a longest common subsequence of the lines.
fn compare(old: &str, new: &str) -> Vec<SchemaLine> {
    let [old, new] = [old, new].map(|text| text.splitn(MAX_LINES, '\n').collect::<Vec<_>>());
    // The last member of JSON gets a comma when another one follows.
    let is_same =
        |one: &str, other: &str| one.strip_suffix(',').unwrap_or(one) == other.strip_suffix(',').unwrap_or(other);
    let start = old.iter().zip(&new).take_while(|(one, other)| is_same(one, other)).count();
    let ends = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = ends.take_while(|(one, other)| is_same(one, other)).count();
    let (before, after) = (&old[start..old.len() - end], &new[start..new.len() - end]);

    // For each pair of positions, the number of common lines from there on.
    let (width, is_small) = (after.len() + 1, before.len() * after.len() <= MAX_PAIRS);
    let mut common = vec![0_u16; if is_small { (before.len() + 1) * width } else { 0 }];
    for (row, one) in before.iter().enumerate().rev().filter(|_| is_small) {
        for (column, other) in after.iter().enumerate().rev() {
            let at = row * width + column;
            common[at] =
                if is_same(one, other) { common[at + width + 1] + 1 } else { common[at + width].max(common[at + 1]) };
        }
    }

    let line = |change, text: &str| SchemaLine { change, text: text.to_owned() };
    let mut lines: Vec<_> = new[..start].iter().map(|text| line(LineChange::Same, text)).collect();
    let (mut row, mut column) = (0, 0);
    loop {
        let at = row * width + column;
        let (change, text) = match (before.get(row), after.get(column)) {
            (Some(one), Some(other)) if is_same(one, other) => (LineChange::Same, other),
            (Some(_), Some(other)) if common.get(at + 1) > common.get(at + width) => (LineChange::Added, other),
            (Some(one), _) => (LineChange::Removed, one),
            (None, Some(other)) => (LineChange::Added, other),
            (None, None) => break,
        };
        row += usize::from(change != LineChange::Added);
        column += usize::from(change != LineChange::Removed);
        lines.push(line(change, text));
    }
    lines.extend(new[new.len() - end..].iter().map(|text| line(LineChange::Same, text)));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn without(lines: &[SchemaLine], change: LineChange) -> String {
        lines.iter().filter(|line| line.change != change).map(|line| &*line.text).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn only_changed_lines_are_marked_and_long_texts_lose_nothing() {
        assert_eq!(without(&compare("a\nb\nc\nd\ne", "a\nx\nb\nd\ne,\nf"), LineChange::Same), "x\nc\nf");
        let [old, new] = [2, 3].map(|step| (0..30_000).map(|at| (at * step).to_string() + "\n").collect::<String>());
        let lines = compare(&old, &new);
        assert!(lines.len() <= 2 * MAX_LINES);
        assert!(without(&lines, LineChange::Added) == old && without(&lines, LineChange::Removed) == new);
    }
}
