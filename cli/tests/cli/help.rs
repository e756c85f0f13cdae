// SPDX-License-Identifier: Apache-2.0
//! The layout of `--help`, and its examples.
use std::collections::BTreeSet;
use std::process::Command;

use crate::process::{BINARY, Dev, run};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

/// The help of a command and of all commands below it.
fn pages(command: &[&str]) -> Vec<String> {
    let page = String::from_utf8(run(&[command, &["--help"]].concat()).stdout).unwrap();
    let lists = page.split("\n\n").filter(|part| command.is_empty() || part.starts_with("Commands:"));
    let names = lists.flat_map(str::lines).filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let names = names.filter(|name| name.starts_with(char::is_alphabetic) && *name != "help");
    [page.clone()].into_iter().chain(names.flat_map(|name| pages(&[command, &[name]].concat()))).collect()
}

#[test]
fn help_is_grouped_and_only_commands_are_wider_than_100_columns() {
    let all = pages(&[]);
    assert_has(&all[0], "Kubernetes:\n  convert");
    assert_has(&pages(&["consume"])[0], "Connection:\n  -b, --bootstrap-server");
    let is_command = |line: &str| line.trim_start().trim_start_matches("Usage: ").starts_with("odradek ");
    let wide: Vec<_> = all
        .iter()
        .flat_map(|page| page.lines())
        .filter(|line| line.chars().count() > 100 && !is_command(line))
        .collect();
    assert!(all.len() > 50 && wide.is_empty(), "{wide:#?}");
}

/// Ends a consumer that would wait for new records. The tests do not need jq.
const SHELL: &str = r#"set -o pipefail
odradek() { if [[ $1 == consume && $* != *-e* ]]; then "$0" "$@" -e; else "$0" "$@"; fi; }
jq() { cat; }
"#;

#[test]
fn the_examples_for_topics_groups_and_records_run() {
    let dev = Dev::start(&["--brokers", "3", ONE_OFFSETS_PARTITION, "--set=group.initial.rebalance.delay.ms=0"]);
    let folder = tempfile::tempdir().unwrap();
    let shell = |script: &str| {
        let mut command = Command::new("bash");
        command.args(["-c", &format!("{SHELL}{script}"), BINARY]).env("ODRADEK_BOOTSTRAP_SERVER", dev.bootstrap());
        let output = command.current_dir(folder.path()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        let is_expected =
            ["Confirm with --yes", "exists already", "is being moved"].iter().any(|text| error.contains(text));
        assert!(output.status.success() || is_expected, "{script}: {error}");
    };
    shell(
        "set -e; echo {} > order.json
        for topic in orders orders-dead returns scores; do odradek topic create $topic --partitions 4; done
        for topic in orders orders-dead; do for index in 0 2 3; do seq 200 | odradek produce $topic -p $index; done; done
        odradek group reset billing --topic orders --to beginning",
    );
    let all = ["health", "broker", "produce", "consume", "copy", "group", "topic"].map(|name| pages(&[name])).concat();
    let lines = all.iter().flat_map(|page| page.split_once("\nExample").unwrap().1.lines()).map(str::trim);
    let mut seen = BTreeSet::new();
    lines
        .filter(|line| (line.starts_with("odradek ") || line.contains("| odradek ")) && seen.insert(*line))
        .for_each(shell);
    assert!(seen.len() > 40, "{seen:?}");
}
