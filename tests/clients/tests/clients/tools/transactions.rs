// SPDX-License-Identifier: Apache-2.0
//! Steps with every command of `kafka-transactions`. A producer leaves a transaction open, an administrator aborts it, and
//! the producer goes on.

use super::script::{Script, args};
use super::steps;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::transactional::{TransactionalProducer, read_committed};
use odradek_harness::ToolRun;
use odradek_harness::tools::{TOPICS, TRANSACTIONS};

const TOPIC: &str = "ledger";
/// Columns with the same values in all clusters. The others have ids, times, and epochs of coordinators.
const COMPARED: [&str; 10] = [
    "TransactionalId",
    "ProducerEpoch",
    "TransactionState",
    "TransactionTimeoutMs",
    "TopicPartitions",
    "LastSequence",
    "CurrentTransactionStartOffset",
    "Topic",
    "Partition",
    "StartOffset",
];

/// Each column of the tool's table that has no comparable values gets its name as value.
fn without_ids(run: ToolRun) -> ToolRun {
    let mut lines = run.stdout.lines();
    let Some(head) = lines.next() else { return run };
    let columns: Vec<&str> = head.split_whitespace().collect();
    let row = |line: &str| {
        let values = line.split_whitespace().zip(&columns);
        let compared = values.map(|(value, column)| if COMPARED.contains(column) { value } else { column });
        compared.collect::<Vec<_>>().join(" ")
    };
    let mut rows: Vec<String> = lines.map(row).collect();
    rows.sort_unstable();
    ToolRun { stdout: [&[columns.join(" ")], &rows[..]].concat().join("\n"), ..run }
}

/// Runs a command that prints a table, and expects these words in it.
fn table(script: &mut Script<'_>, name: &str, command: &[&str], printed: &[&str]) -> Result<()> {
    let run = without_ids(script.run(TRANSACTIONS, &args(&[command]))?);
    script.record(&format!("transactions: {name}"), &run)?;
    ensure!(run.status == 0, "{name}: {run:?}");
    let missing = printed.iter().find(|words| !run.stdout.contains(**words));
    ensure!(missing.is_none(), "{name}: {missing:?} is not in {run:?}");
    Ok(())
}

/// Reads the committed records of the first partition up to this one.
fn read(script: &mut Script<'_>, name: &str, last: &str) -> Result<()> {
    let values = read_committed(&script.bootstrap(), TOPIC, 0, last)?;
    script.record_lines(&format!("transactions: {name}"), &values)
}

pub(crate) fn transactions(script: &mut Script<'_>) -> Result<()> {
    let by_hand = args(&[&["--create", "--topic", TOPIC, "--replica-assignment", "0:1:2,1:2:0"]]);
    script.expect("transactions: create a topic", TOPICS, &by_hand, &["Created topic"])?;
    let producer = TransactionalProducer::start(&script.bootstrap(), "billing")?;
    producer.begin()?;
    producer.write(TOPIC, 0, "in a transaction")?;
    steps::produce(script, TOPIC, 0, 1, b"beside it")?;

    let open = ["billing Coordinator ProducerId Ongoing"];
    table(script, "list", &["list"], &open)?;
    table(script, "list by pattern", &["list", "--transactional-id-pattern", "bil+.*"], &open)?;
    table(script, "list another pattern", &["list", "--transactional-id-pattern", "bil"], &[])?;
    table(script, "list old ones", &["list", "--duration-filter", "3600000"], &[])?;
    let describe = ["describe", "--transactional-id", "billing"];
    table(script, "describe", &describe, &["Ongoing 60000", "ledger-0"])?;
    let unknown = args(&[&["describe", "--transactional-id", "no-such-id"]]);
    script.refused("transactions: describe an unknown id", TRANSACTIONS, &unknown, "exited with 1")?;
    let producers = ["describe-producers", "--topic", TOPIC, "--partition", "0"];
    table(script, "describe producers", &producers, &["LastTimestamp 0"])?;
    let on_a_follower = [&producers[..], &["--broker-id", "2"]].concat();
    table(script, "describe producers on a follower", &on_a_follower, &["LastTimestamp 0"])?;
    // Its coordinator still ends it.
    let all = ["--max-transaction-timeout", "0"];
    table(script, "find hanging in a topic", &[&["find-hanging", "--topic", TOPIC][..], &all].concat(), &[])?;
    table(script, "find hanging on a broker", &[&["find-hanging", "--broker-id", "0"][..], &all].concat(), &[])?;

    let abort = args(&[&["abort", "--topic", TOPIC, "--partition", "0", "--start-offset", "0"]]);
    script.expect("transactions: abort", TRANSACTIONS, &abort, &[])?;
    table(script, "describe producers after the abort", &producers, &["None"])?;
    script.refused("transactions: abort again", TRANSACTIONS, &abort, "exited with 1")?;
    read(script, "readers go on", "beside it")?;
    // The coordinator did not take part, so the producer notices nothing.
    producer.write(TOPIC, 0, "after the abort")?;
    producer.commit()?;
    read(script, "read the rest", "after the abort")?;
    producer.begin()?;
    producer.write(TOPIC, 0, "in the next transaction")?;
    producer.commit()?;
    read(script, "read the next transaction", "in the next transaction")?;

    producer.begin()?;
    producer.write(TOPIC, 0, "never committed")?;
    let terminate = args(&[&["forceTerminateTransaction", "--transactionalId", "billing"]]);
    script.expect("transactions: terminate", TRANSACTIONS, &terminate, &[])?;
    ensure!(producer.commit().is_err(), "the producer was fenced, but has committed");
    table(script, "describe after the end", &describe, &["Empty"])?;
    steps::produce(script, TOPIC, 0, 1, b"last")?;
    read(script, "read without the terminated one", "last")?;
    let deleted = script.run(TOPICS, &args(&[&["--delete", "--topic", TOPIC]]))?;
    ensure!(deleted.status == 0, "{deleted:?}");
    let is_deleted = |metadata: &rdkafka::metadata::Metadata| metadata.topics().iter().all(|t| t.name() != TOPIC);
    script.wait_for("the deletion", is_deleted).context("after the transactions")
}
