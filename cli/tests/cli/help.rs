// SPDX-License-Identifier: Apache-2.0
//! The layout of `--help`, and its examples.
use anyhow::Result;
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::documented::{KUBERNETES_COMMANDS, help_examples, help_pages};

use crate::backup::start_with_backup;
use crate::process::{BINARY, Dev};
use crate::terminal::{PROGRAMS, Terminal};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

/// In an order in which no example deletes what a later one needs.
const CLIENT_COMMANDS: &[&str] = &[
    "health",
    "top",
    "cluster",
    "broker",
    "produce",
    "consume",
    "copy",
    "queue",
    "group",
    "client",
    "transaction",
    "topic",
    "convert",
    "tiered-storage",
    "user",
    "acl",
    "quota",
    "audit",
    "console",
    "schema",
    "registry",
    "rest-proxy",
    "completion",
    "profile",
];

/// Errors of correct examples: a question needs a terminal, several examples make the same change, no client can
/// leave a transaction without a transactional id, and the later examples need the broker that one would unregister.
const EXPECTED_ERRORS: [&str; 5] = [
    "Confirm with --yes",
    "exists already",
    "is being moved",
    "no open transaction begins at offset 1200",
    "broker 2 is running; stop it",
];

/// The files that the examples name. A console starts without reaching its cluster, so its account need not exist.
const FILES: &str = r#"echo {} > order.json
echo '{"type": "record", "name": "Order", "fields": []}' > order.avsc
echo a-long-secret | tee password.txt > alice.txt
echo security.protocol=PLAINTEXT > admin.properties
printf '%s\n' security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-512 > client.properties
echo 'sasl.jaas.config=ScramLoginModule required username="alice" password="secret";' >> client.properties
mkdir -p strimzi .zfunc .config/fish/completions .local/share/bash-completion/completions
ln -s "$CHECKOUT/manifests" .
echo '{apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, metadata: {name: orders, labels: {strimzi.io/cluster: main}},
  spec: {partitions: 3}}' > strimzi/topic.yaml"#;

fn pages(command: &[&str]) -> Vec<String> {
    help_pages(BINARY.as_ref(), command).unwrap()
}

fn examples(command: &[&str]) -> Vec<String> {
    help_examples(BINARY.as_ref(), command).unwrap()
}

/// Whether the example belongs to [`the_examples_for_backups_run`].
fn needs_backup(example: &str) -> bool {
    [
        "odradek backup ",
        "odradek topic restore ",
        "odradek topic purge ",
        "odradek dev --restore-from ",
        "odradek tiered-storage check ",
    ]
    .iter()
    .any(|start| example.starts_with(start))
}

fn open_terminal() -> Result<Terminal> {
    let mut terminal = Terminal::open()?;
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$CHECKOUT/cli/tests/cli/bin:$PATH FAKE_KUBECTL=~\n{FILES}"))?;
    terminal.write_script("gradlew", "odradek health -b \"$BOOTSTRAP_SERVERS\"")?;
    Ok(terminal)
}

#[test]
fn help_is_grouped_and_only_commands_are_wider_than_100_columns() {
    let all = pages(&[]);
    assert_has(&all[0], "Kubernetes:\n  convert");
    assert_has(&pages(&["consume"])[0], "Connection:\n  -b, --bootstrap-server");
    let dev = pages(&["dev"]).remove(0);
    for start in
        ["Addresses:\n      --listen", "Security:\n      --security-protocol", "Scripts and tests:\n      --control"]
    {
        assert_has(&dev, start);
    }
    let is_command = |line: &str| line.trim_start().trim_start_matches("Usage: ").starts_with("odradek ");
    let wide: Vec<_> = all
        .iter()
        .flat_map(|page| page.lines())
        .filter(|line| line.chars().count() > 100 && !is_command(line))
        .collect();
    assert!(all.len() > 50 && wide.is_empty(), "{wide:#?}");
}

#[test]
fn each_example_belongs_to_a_test() {
    let commands =
        CLIENT_COMMANDS.iter().copied().chain(KUBERNETES_COMMANDS).chain(["dev", "connector", "volume", "backup"]);
    let commands = commands.chain(crate::device_login::COMMANDS).chain(["capture", "perf", "support-bundle", "mirror"]);
    let tested: Vec<_> = commands.flat_map(|name| examples(&[name])).collect();
    let others: Vec<_> = examples(&[]).into_iter().filter(|example| !tested.contains(example)).collect();
    assert!(tested.len() > 100 && others.is_empty(), "{} are tested, but not {others:#?}", tested.len());
}

#[test]
#[ignore = "needs jq: make test-all"]
fn the_examples_for_clients_run() -> Result<()> {
    let dev = Dev::start(&[
        "--brokers=3",
        "--audit",
        ONE_OFFSETS_PARTITION,
        "--set=share.coordinator.state.topic.num.partitions=1",
        "--set=group.initial.rebalance.delay.ms=0",
        "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=super.users=User:ANONYMOUS",
    ]);
    let mut terminal = open_terminal()?;
    dev.bootstrap().clone_into(&mut terminal.bootstrap);
    terminal.run(
        "for topic in orders orders-dead returns scores; do odradek topic create $topic --partitions 4; done
        for topic in orders orders-dead; do for index in 0 2 3; do seq 200 | odradek produce $topic -p $index; done; done
        seq 3 | odradek produce emails --create
        odradek topic create dlq.emails --set errors.deadletterqueue.group.enable=true
        odradek group alter mailers --set share.auto.offset.reset=earliest --set errors.deadletterqueue.topic.name=dlq.emails
        odradek consume emails --queue mailers -n 2 --acknowledge reject
        odradek group reset billing --topic orders --to beginning",
    ).expect("the cluster is prepared");
    let producer = TransactionalProducer::start(dev.bootstrap(), "billing-1")?;
    let mut errors = Vec::new();
    for &name in CLIENT_COMMANDS {
        if name == "transaction" {
            producer.begin()?;
            producer.write("orders", 3, "open")?;
        }
        if name == "schema" {
            terminal.run(&format!("export ODRADEK_SCHEMA_REGISTRY_URL={}", dev.registry_url()))?;
            dev.ok(&["produce", "orders", "--create"]);
        }
        for example in examples(&[name]).into_iter().filter(|example| !needs_backup(example)) {
            let outcome = match name {
                "schema" if example.contains(" import ") => {
                    terminal.run(&example.replace("http://registry.example.com:8081", dev.registry_url())).map(drop)
                }
                "console" | "registry" | "rest-proxy" => terminal.serve(&example),
                "queue" if example.contains(" push ") => terminal.serve(&example).and_then(|()| terminal.stop_server()),
                "user" => terminal.run(&format!("exec < password.txt; {example}")).map(drop),
                _ => terminal.run(&example.replace("kafka:9093", dev.bootstrap())).map(drop),
            };
            errors.extend(outcome.err().map(|error| format!("{error:#}")));
        }
    }
    errors.retain(|error| !EXPECTED_ERRORS.iter().any(|text| error.contains(text)));
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

#[test]
#[ignore = "needs jq: make test-all"]
fn the_examples_of_dev_run() -> Result<()> {
    let (mut terminal, mut with_brokers) = (open_terminal()?, open_terminal()?);
    with_brokers.serve("odradek dev --brokers 3")?;
    // The tests of mirrors run the example that needs a source.
    for example in examples(&["dev"]).into_iter().filter(|one| !needs_backup(one) && !one.contains("--mirror")) {
        if example.starts_with("odradek dev broker ") {
            with_brokers.run(&example)?;
        } else if example.contains("--exec") {
            terminal.run(&example)?;
        } else {
            terminal.serve(&example)?;
        }
    }
    Ok(())
}

#[test]
fn the_examples_for_backups_run() -> Result<()> {
    let (dev, bucket) = start_with_backup();
    dev.ok(&["topic", "delete", "invoices", "--yes"]);
    let mut terminal = open_terminal()?;
    dev.bootstrap().clone_into(&mut terminal.bootstrap);
    for command in [&["backup"][..], &["tiered-storage", "check"], &["topic", "restore"], &["topic", "purge"], &["dev"]]
    {
        for example in examples(command).into_iter().filter(|example| needs_backup(example)) {
            let example = example.replace("s3://backups/kafka", &bucket.url);
            if command == ["dev"] {
                terminal.serve(&example)?;
            } else {
                terminal.run(&example)?;
            }
        }
    }
    Ok(())
}
