// SPDX-License-Identifier: Apache-2.0
//! Runs the commands that the page of the command line gives as the equivalents of Kafka's scripts and of rpk.
use anyhow::{Context as _, Result};
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::documented::{KUBERNETES_COMMANDS, help_examples};
use odradek_harness::{TIMEOUT, checkout, eventually};

use crate::ONE_OFFSETS_PARTITION;
use crate::process::{BINARY, Dev};
use crate::terminal::{PROGRAMS, Terminal};

const PAGE: &str = "docs/reference/command-line.md";
const FIRST_HEADING: &str = "## Coming from Kafka's scripts or rpk";
const LAST_HEADING: &str = "### What needs no equivalent";

/// The objects and the files that the commands name, but do not create.
const PREPARATION: &str = r#"echo a-long-secret > password.txt
echo '{"type": "record", "name": "Order", "fields": []}' > order.avsc
odradek dev --data-dir data --exec -- true
for topic in returns wordcount-counts-changelog payments archive; do odradek topic create $topic --replicas 1; done
odradek topic move start archive-0 --to 0
odradek group reset billing --topic payments --to end
odradek queue create mailers --topic emails
odradek produce emails --value ada"#;

/// The commands of all rows, in the order of the page. Each task must have one.
fn commands() -> Result<Vec<String>> {
    let page = std::fs::read_to_string(checkout().join(PAGE))?;
    let tables = page.split_once(FIRST_HEADING).and_then(|(_, rest)| rest.split_once(LAST_HEADING));
    let rows = tables.context("the page lacks the tables")?.0.lines().filter(|line| line.starts_with("| "));
    let mut commands = Vec::new();
    for row in rows.filter(|row| !row.starts_with("| task |")) {
        let cell = row.trim_end_matches('|').rsplit('|').next().unwrap_or_default();
        let found: Vec<_> = cell.split('`').filter(|text| text.starts_with("odradek ")).map(str::to_owned).collect();
        assert!(!found.is_empty(), "no equivalent in: {row}");
        commands.extend(found);
    }
    assert!(commands.len() > 70, "{commands:#?}");
    Ok(commands)
}

#[test]
fn the_equivalents_of_other_tools_run() -> Result<()> {
    let dev = Dev::start(&[
        "--brokers=3",
        ONE_OFFSETS_PARTITION,
        "--set=share.coordinator.state.topic.num.partitions=1",
        "--set=transaction.state.log.num.partitions=1",
        "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=super.users=User:ANONYMOUS",
    ]);
    let mut terminal = Terminal::open()?;
    dev.bootstrap().clone_into(&mut terminal.bootstrap);
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH ODRADEK_SCHEMA_REGISTRY_URL={}", dev.registry_url()))?;
    terminal.run(PREPARATION)?;
    let producer = TransactionalProducer::start(dev.bootstrap(), "billing-1")?;
    for command in commands()? {
        let words: Vec<&str> = command.split(' ').skip(1).collect();
        match words[..] {
            // These need an operator. `make e2e` runs each example of their help.
            [name, ..] if KUBERNETES_COMMANDS.contains(&name) => {
                assert!(help_examples(BINARY.as_ref(), &[name])?.contains(&command), "no test runs {command}");
                continue;
            }
            ["dev", ..] => {
                let mut other = Terminal::open()?;
                other.serve(&format!("~/{PROGRAMS}/{command}"))?;
                continue;
            }
            // A busy machine can delay a replica or a report, and these commands then exit with 1.
            ["health"] | ["top", ..] | [_, "status"] | ["topic", "move", "leader", ..] => {
                eventually(TIMEOUT, || terminal.run(&command))?;
                continue;
            }
            ["transaction", "list"] => {
                producer.begin()?;
                producer.write("orders", 3, "open")?;
            }
            ["topic", "move", "cancel", ..] => start_slow_move(&dev),
            ["broker", "unregister", id, ..] => drop(dev.brokers(&["stop", id])),
            _ => {}
        }
        terminal.run(&command)?;
    }
    Ok(())
}

/// With one byte a second, the new replica of `archive-0` does not catch up.
fn start_slow_move(dev: &Dev) {
    dev.ok(&["broker", "alter", "all", "--set=follower.replication.throttled.rate=1"]);
    dev.ok_with(&["produce", "archive"], format!("{}\n", "x".repeat(100_000)).repeat(150).as_bytes());
    dev.ok(&["topic", "move", "start", "archive-0", "--to", "1"]);
}
