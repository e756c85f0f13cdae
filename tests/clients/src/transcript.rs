// SPDX-License-Identifier: Apache-2.0
//! Records the output of a series of tools without ids, ports and paths, and compares two such transcripts. A
//! table in the documentation lists the allowed differences. A row without a difference is an error, so the table
//! stays correct.
//!
//! Error texts may differ. Of a failed tool only the exit status, each line up to the first colon, and the names
//! of exceptions are compared. Must not depend on single tools.

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::ToolRun;
use std::collections::BTreeSet;
use std::fmt::Write;

/// The output of one run of a tool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolStep {
    /// A unique name.
    pub name: String,
    /// The lines that are compared.
    pub lines: Vec<String>,
}

/// Names that differ between clusters.
#[derive(Clone, Debug, Default)]
pub struct ClusterNames {
    /// Each broker's address, `host:port`.
    pub addresses: Vec<String>,
    /// The path of the folder with the brokers' data.
    pub folder: String,
}

/// Characters that end a path in the output of a tool.
const PATH_ENDS: [char; 6] = ['"', '\'', ',', ' ', '\t', ';'];

impl ClusterNames {
    /// Records a run, without the names of this cluster.
    pub fn step(&self, name: &str, run: &ToolRun) -> ToolStep {
        let mut lines = Vec::new();
        if run.status == 0 {
            lines.extend(run.stdout.lines().map(|line| self.replace_names(without_error_text(line))));
        } else {
            lines.push(format!("exited with {}", run.status));
            lines.extend(run.stdout.lines().filter(|line| !is_stack_trace(line)).map(before_first_colon));
            lines.extend(exceptions(&format!("{}\n{}", run.stdout, run.stderr)));
        }
        lines.retain(|line| !line.is_empty());
        ToolStep { name: name.to_owned(), lines }
    }

    fn replace_names(&self, line: &str) -> String {
        let mut line = line.to_owned();
        for address in &self.addresses {
            line = line.replace(address, "<broker>");
        }
        while !self.folder.is_empty()
            && let Some(start) = line.find(&self.folder)
        {
            let length = line[start..].find(PATH_ENDS).unwrap_or(line.len() - start);
            line.replace_range(start..start + length, "<folder>");
        }
        let ports: Vec<&str> = self.addresses.iter().filter_map(|address| address.rsplit(':').next()).collect();
        let mut words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        for at in 0..words.len() {
            if ports.contains(&words[at].as_str()) {
                "<port>".clone_into(&mut words[at]);
            }
            // The member id of a consumer on librdkafka. With KIP-848 it has no prefix, but its host and client id follow.
            if words[at].starts_with("rdkafka-") || words.get(at + 2).is_some_and(|word| word == "rdkafka") {
                "<member>".clone_into(&mut words[at]);
            }
            // The random ids of a member on Kafka Streams and of its process: UUIDs in Base64 and in hexadecimal.
            if line.contains("-StreamThread-") && [22, 36].contains(&words[at].len()) {
                "<id>".clone_into(&mut words[at]);
            }
            if at > 0 && words[at - 1] == "TopicId:" || at > 1 && words[at - 2..at] == ["Cluster", "ID:"] {
                "<id>".clone_into(&mut words[at]);
            }
            // The order of these lists has no meaning.
            if at > 0 && ["Isr:", "Elr:", "Configs:"].contains(&words[at - 1].as_str()) {
                words[at] = sorted(&words[at]);
            }
        }
        // The coordinator of a group, printed with its id, may be any broker.
        let line = words.join(" ");
        (0..=9).fold(line, |line, id| line.replace(&format!("<broker> ({id})"), "<broker>"))
    }
}

fn sorted(list: &str) -> String {
    let mut items: Vec<&str> = list.split(',').collect();
    items.sort_unstable();
    items.join(",")
}

/// Whether a line belongs to an exception and its stack trace. [`exceptions`] returns their names.
fn is_stack_trace(line: &str) -> bool {
    let line = line.trim_start();
    line.starts_with("at ") || line.starts_with("Caused by") || line.starts_with("... ") || is_exception(line)
}

fn is_exception(line: &str) -> bool {
    line.split([':', ' ']).next().is_some_and(|word| word.contains('.') && word.ends_with("Exception"))
}

/// Cuts a line after the name of an exception, which tools also print when they succeed.
fn without_error_text(line: &str) -> &str {
    line.find("Exception: ").map_or(line, |at| &line[..at + "Exception".len()])
}

fn before_first_colon(line: &str) -> String {
    let kept = line.split(':').next().unwrap_or_default();
    kept.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The names of the exceptions in `text`, each once, in order, without those that only wrap another one.
fn exceptions(text: &str) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let words = text.split(|c: char| !(c.is_alphanumeric() || "._$".contains(c)));
    words
        .filter(|word| word.contains('.') && word.ends_with("Exception"))
        .filter_map(|word| word.rsplit('.').next())
        .filter(|name| !["ExecutionException", "CompletionException", "RuntimeException"].contains(name))
        .filter(|name| seen.insert((*name).to_owned()))
        .map(str::to_owned)
        .collect()
}

/// An allowed difference: lines of a step with these words may be in only one transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedDifference {
    /// The step's name; a trailing `*` stands for any end.
    pub step: String,
    /// A part of the lines; `*` stands for any line.
    pub words: String,
}

impl AllowedDifference {
    /// Reads the allowed differences from the table of `document` whose head starts with `head`. Its columns are
    /// steps and words, both with one or more code spans, and a reason.
    ///
    /// # Errors
    /// There is no such table, or a row lacks a column.
    pub fn of_table(document: &str, head: &str) -> Result<Vec<Self>> {
        let mut lines = document.lines().skip_while(|line| !line.starts_with(head));
        lines.next().with_context(|| format!("no table starts with {head:?}"))?;
        let mut allowed = Vec::new();
        for row in lines.skip(1).take_while(|line| line.starts_with('|')) {
            let columns: Vec<&str> = row.trim_matches('|').split(" | ").map(str::trim).collect();
            let [steps, words, reason] = columns[..] else { bail!("a row needs three columns: {row}") };
            let (steps, words) = (code_spans(steps), code_spans(words));
            ensure!(!steps.is_empty() && !words.is_empty() && !reason.is_empty(), "an empty column: {row}");
            for step in &steps {
                allowed.extend(words.iter().map(|words| Self { step: step.clone(), words: words.clone() }));
            }
        }
        Ok(allowed)
    }

    fn allows(&self, step: &str, line: &str) -> bool {
        let is_step = match self.step.strip_suffix('*') {
            Some(begin) => step.starts_with(begin),
            None => self.step == step,
        };
        is_step && (self.words == "*" || line.contains(&self.words))
    }
}

fn code_spans(column: &str) -> Vec<String> {
    column.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Compares two transcripts of the same steps.
///
/// # Errors
/// Lists all differences that no row allows, all rows that allow nothing, and a step that only one transcript has.
pub fn compare(ours: &[ToolStep], theirs: &[ToolStep], allowed: &[AllowedDifference]) -> Result<()> {
    let mut used = BTreeSet::new();
    let mut report = String::new();
    let same = ours.iter().zip(theirs).take_while(|(our, their)| our.name == their.name).count();
    if same < ours.len().max(theirs.len()) {
        let name = |steps: &[ToolStep]| steps.get(same).map_or("the end", |step| &step.name).to_owned();
        writeln!(report, "the steps differ: {} of ours and {} of theirs", name(ours), name(theirs))?;
    }
    for (our, their) in ours.iter().zip(theirs).take(same) {
        let mut differing: Vec<(char, &str)> = only_in(&our.lines, &their.lines).map(|line| ('+', line)).collect();
        differing.extend(only_in(&their.lines, &our.lines).map(|line| ('-', line)));
        if differing.is_empty() && our.lines != their.lines {
            differing.push(('+', "(the same lines in another order)"));
        }
        for (side, line) in differing {
            let rows = allowed.iter().enumerate().filter(|(_, row)| row.allows(&our.name, line));
            let rows: Vec<usize> = rows.map(|(at, _)| at).collect();
            if rows.is_empty() {
                writeln!(report, "{}:\n  {side} {line}", our.name)?;
            }
            used.extend(rows);
        }
    }
    for (at, row) in allowed.iter().enumerate().filter(|(at, _)| !used.contains(at)) {
        writeln!(report, "row {at} of the table allows a difference that does not occur: {row:?}")?;
    }
    ensure!(report.is_empty(), "differences (+ only ours, - only Apache Kafka's):\n{report}");
    Ok(())
}

/// The lines of `some` without those in `others`. A line in both counts as often as it occurs in `others`.
fn only_in<'a>(some: &'a [String], others: &[String]) -> impl Iterator<Item = &'a str> {
    let mut left: Vec<&String> = others.iter().collect();
    some.iter().filter_map(move |line| match left.iter().position(|other| *other == line) {
        Some(at) => {
            left.swap_remove(at);
            None
        }
        None => Some(line.as_str()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names() -> ClusterNames {
        ClusterNames { addresses: vec!["127.0.0.1:20001".to_owned()], folder: "/tmp/x".to_owned() }
    }

    fn run(status: i32, stdout: &str, stderr: &str) -> ToolRun {
        ToolRun { status, stdout: stdout.to_owned(), stderr: stderr.to_owned() }
    }

    fn step(name: &str, lines: &[&str]) -> ToolStep {
        ToolStep { name: name.to_owned(), lines: lines.iter().map(|line| (*line).to_owned()).collect() }
    }

    #[test]
    fn names_of_a_cluster_are_replaced() {
        let printed = "Error: org.x.SomeException: words\nTopic: t\tTopicId: abc\tIsr: 2,0\tElr: \tLastKnownElr: \n\nCluster ID: xyz\n\
                       1  127.0.0.1  20001  a\ng 127.0.0.1:20001  (2)   range\n{\"logDir\":\"/tmp/x/data/b-1\",\"n\":1}\n";
        let expected = [
            "Error: org.x.SomeException",
            "Topic: t TopicId: <id> Isr: 0,2 Elr: LastKnownElr:",
            "Cluster ID: <id>",
            "1 127.0.0.1 <port> a",
            "g <broker> range",
            "{\"logDir\":\"<folder>\",\"n\":1}",
        ];
        assert_eq!(names().step("s", &run(0, printed, "noise")), step("s", &expected));
    }

    #[test]
    fn error_texts_are_removed() {
        let stdout = "Error while asking : the broker's words\nError: t-0: more words\n";
        let stderr = "java.util.concurrent.ExecutionException: org.apache.kafka.common.errors.NoSuchException: words\n\
                      \tat x.Y.z(Y.java:1)\nCaused by: org.apache.kafka.common.errors.NoSuchException: words\n";
        let expected = ["exited with 1", "Error while asking", "Error", "NoSuchException"];
        assert_eq!(names().step("s", &run(1, stdout, stderr)), step("s", &expected));
    }

    #[test]
    fn each_difference_needs_a_row_and_each_row_a_difference() {
        let (ours, theirs) = ([step("s", &["a", "b", "ours"])], [step("s", &["a", "b", "theirs"])]);
        let row = |words: &str| AllowedDifference { step: "s*".to_owned(), words: words.to_owned() };
        assert!(compare(&ours, &ours, &[]).is_ok());
        let error = compare(&ours, &theirs, &[row("ours")]).unwrap_err().to_string();
        assert!(error.contains("- theirs") && !error.contains("+ ours"), "{error}");
        assert!(compare(&ours, &theirs, &[row("ours"), row("theirs")]).is_ok());
        assert!(compare(&ours, &ours, &[row("ours")]).unwrap_err().to_string().contains("does not occur"));
        let reordered = [step("s", &["b", "a", "ours"])];
        assert!(compare(&ours, &reordered, &[]).unwrap_err().to_string().contains("another order"));
    }

    #[test]
    fn allowed_differences_are_read_from_a_table() {
        let document = "text\n\n| step | words | why |\n|---|---|---|\n| `s` | `a b`, `c` | because |\n\nmore | text\n";
        let row = |words: &str| AllowedDifference { step: "s".to_owned(), words: words.to_owned() };
        assert_eq!(AllowedDifference::of_table(document, "| step |").unwrap(), [row("a b"), row("c")]);
        assert!(AllowedDifference::of_table(document, "| none |").is_err());
        for row in ["| `s` | `a` |", "| `s` | a | why |", "| s | `a` | why |"] {
            assert!(AllowedDifference::of_table(&format!("| step |\n|---|\n{row}\n"), "| step |").is_err(), "{row}");
        }
    }
}
