// SPDX-License-Identifier: Apache-2.0
//! `odradek mirror` and `odradek dev --mirror` between two instances of `odradek dev`, and the commands of docs/guides/standby.md.
use std::path::Path;

use anyhow::{Result, ensure};
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::documented::{Step, help_examples, read_section, read_steps};
use odradek_harness::{TIMEOUT, eventually, ports, wait_until};
use serde_json::json;

use crate::process::{BINARY, Dev, error_line};
use crate::security::succeed;
use crate::terminal::{PROGRAMS, Terminal};
use crate::{ONE_OFFSETS_PARTITION, assert_has};

const GUIDE: &str = "docs/guides/standby.md";
const EXAMPLE_SOURCE: &str = "kafka.example.com:9092";
const WITH_ACLS: [&str; 2] = [
    "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--set=super.users=User:ANONYMOUS",
];

/// A cluster in which each of these topics has the records 1, 2 and 3.
fn source_with(topics: &[&str]) -> Dev {
    let source = Dev::start(&[ONE_OFFSETS_PARTITION, "--set=transaction.state.log.num.partitions=1"]);
    for topic in topics {
        source.ok(&["topic", "create", topic]);
        source.ok_with(&["produce", topic], b"1\n2\n3\n");
    }
    source
}

fn wait_for_values(dev: &Dev, topic: &str, values: &str) {
    let read = || dev.run_with(&["consume", topic, "--exit-at-end"], b"").stdout;
    wait_until(&format!("{topic} has {values:?}"), || read() == values.as_bytes());
}

fn wait_until_caught_up(dev: &Dev, name: &str) {
    wait_until("the mirror has caught up", || dev.ok(&["mirror", "describe", name]).contains("has caught up"));
}

fn open_terminal() -> Result<Terminal> {
    let mut terminal = Terminal::open()?;
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH"))?;
    Ok(terminal)
}

#[test]
fn a_wrong_address_password_or_pattern_changes_nothing() {
    let source = Dev::start(&["--security-protocol=SASL_SSL", "--sasl-mechanism=PLAIN", "--user=alice:hunter2"]);
    let properties = source.ready["clientProperties"].as_str().unwrap();
    let authority = source.ready["clientSettings"]["ssl.truststore.location"].as_str().unwrap();
    succeed(Path::new(properties), &["produce", "orders", "--create"], "1\n");
    let (target, [port]) = (Dev::start(&[]), ports::free().unwrap());
    let create = |address: &str, topic: &str, password: &[u8]| {
        let login = ["--source-ca-file", authority, "--source-mechanism=plain", "--source-user=alice"];
        let arguments = ["mirror", "create", "old", "--source", address, "--topic", topic];
        target.run_with(&[&arguments[..], &login].concat(), password)
    };
    for output in [
        create(&format!("127.0.0.1:{port}"), "orders", b"hunter2"),
        create(source.bootstrap(), "orders", b"hunter3"),
        create(source.bootstrap(), "other", b"hunter2"),
    ] {
        let line = error_line(&output);
        assert!(line.contains("nothing was changed") && !line.contains("hunter"), "{line}");
        assert_eq!(output.status.code(), Some(1));
    }
    let preview = target.json(&["mirror", "create", "old", "--source-config", properties, "--topic=*", "--dry-run"]);
    assert_eq!((&preview["topics"][0]["name"], &preview["topics"][0]["state"]), (&json!("orders"), &json!("Planned")));
    assert_eq!((target.json(&["mirror", "list"]), target.json(&["topic", "list"])), (json!([]), json!([])));

    let created = create(source.bootstrap(), "orders", b"hunter2\n");
    assert!(created.status.success(), "{created:?}");
    wait_for_values(&target, "orders", "1\n");
    let wrong = ["mirror", "alter", "old", "--source", source.bootstrap(), "--source-ca-file", authority];
    assert_has(&target.error(&[&wrong[..], &["--source-user=alice"]].concat()), "nothing was changed");
    let described = target.json(&["mirror", "describe", "old"]);
    assert!(described["authentication"] == "plain" && !described.to_string().contains("hunter"), "{described}");
    assert_has(&target.ok(&["topic", "describe", "orders"]), "The topic is read-only, since it mirrors cluster");
}

#[test]
fn a_promotion_outlasts_its_command_and_a_failover_needs_no_source() {
    let (source, target) = (source_with(&["orders", "_schemas"]), Dev::start(&[]));
    target.ok(&["mirror", "create", "old", "--source", source.bootstrap(), "--topic=orders", "--topic=_schemas"]);
    wait_until_caught_up(&target, "old");
    let producer = TransactionalProducer::start(source.bootstrap(), "open").unwrap();
    producer.begin().unwrap();
    producer.write("orders", 0, "4").unwrap();

    let output = target.run_with(&["mirror", "promote", "old", "orders", "--timeout=1s"], b"");
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert_has(&errors, "_schemas stays read-only");
    assert_has(&errors, "The promotion goes on");
    assert_has(&errors, "`odradek mirror promote old orders --cancel`");
    assert_eq!(target.json(&["mirror", "promote", "old", "--cancel"]), json!({"cancelled": ["orders"]}));
    assert_has(&target.error(&["mirror", "promote", "old", "order"]), "does not copy topic order");

    let end = || target.json(&["topic", "describe", "orders"])["partitions"][0]["endOffset"].clone();
    wait_until("the committed records are copied", || end().as_i64() >= Some(3));
    drop(source);
    assert_has(&target.refusal(&["mirror", "failover", "old"]), "Confirm with --yes");
    assert_has(&target.refusal(&["mirror", "delete", "old"]), "stay read-only until `odradek mirror failover old`");
    let result = target.json(&["mirror", "failover", "old", "--yes"]);
    assert_eq!(result["topics"], json!(["_schemas", "orders"]));
    assert_eq!(result["ends"][0], json!({"topic": "_schemas", "partition": 0, "end": 3}));
    assert_eq!(target.json(&["mirror", "failover", "old"])["ends"], result["ends"]);
    target.ok_with(&["produce", "orders"], b"5\n");
    wait_for_values(&target, "orders", "1\n2\n3\n5\n");
}

#[test]
fn dev_mirrors_topics_with_their_schemas_and_starts_again_without_the_source() -> Result<()> {
    let (source, folder) = (source_with(&["orders", "other"]), tempfile::tempdir()?);
    let schema = folder.path().join("order.avsc");
    std::fs::write(&schema, "\"string\"")?;
    source.ok(&["schema", "register", "orders-value", schema.to_str().unwrap()]);
    let (data, address) = (folder.path().join("data"), source.bootstrap().to_owned());
    let start = || {
        let mirror = ["--mirror", &address, "--mirror-topic=ord*", "--mirror-topic=_schemas"];
        Dev::start(&[&mirror[..], &["--data-dir", data.to_str().unwrap(), ONE_OFFSETS_PARTITION]].concat())
    };
    let laptop = start();
    let topics = laptop.ok(&["topic", "list"]);
    assert!(topics.contains("orders") && topics.contains("_schemas") && !topics.contains("other"), "{topics}");
    wait_for_values(&laptop, "orders", "1\n2\n3\n");
    let subjects = || String::from_utf8(laptop.run_with(&["schema", "list"], b"").stdout).unwrap();
    wait_until("the registry has the schema", || subjects().contains("orders-value"));
    laptop.stop();

    // The command warns that the value has no schema.
    assert!(source.run_with(&["produce", "orders"], b"4\n").status.success());
    let laptop = start();
    wait_for_values(&laptop, "orders", "1\n2\n3\n4\n");
    laptop.stop();
    drop(source);
    wait_for_values(&start(), "orders", "1\n2\n3\n4\n");
    Ok(())
}

#[test]
fn dev_follows_a_mirror_in_its_files() -> Result<()> {
    let source = Dev::start(&["--security-protocol=SASL_PLAINTEXT", "--sasl-mechanism=PLAIN", "--user=alice:hunter2"]);
    succeed(Path::new(source.ready["clientProperties"].as_str().unwrap()), &["produce", "orders", "--create"], "1\n");
    let secret =
        "{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {username: alice, password: hunter2}}";
    let login = json!({"bootstrapServers": source.bootstrap(), "authentication": {"type": "plain"}, "secretName": "s"});
    let mirror = json!({
        "apiVersion": "odradek.dev/v1alpha1", "kind": "Mirror", "metadata": {"name": "old"},
        "spec": {"clusterRef": {"name": "c"}, "source": login, "topics": {"include": ["orders"]}},
    });
    let topic = "{apiVersion: odradek.dev/v1alpha1, kind: Topic, metadata: {name: own}, spec: {clusterRef: {name: c}}}";
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("mirror.yaml");
    std::fs::write(&file, format!("{topic}\n---\n{secret}\n---\n{mirror}"))?;
    let (dev, messages) = Dev::start_with_messages(&["--file", file.to_str().unwrap()]);
    messages.expect("created topic own");
    messages.expect("created mirror old");
    wait_for_values(&dev, "orders", "1\n");

    std::fs::write(&file, topic)?;
    messages.expect("deleted mirror old");
    wait_until("the topic stays read-only", || dev.ok(&["mirror", "describe", "old"]).contains("read-only topics"));
    assert_eq!(dev.run_with(&["produce", "orders"], b"2\n").status.code(), Some(1));
    Ok(())
}

#[test]
fn the_examples_run() -> Result<()> {
    let (source, target) = (source_with(&["orders", "shop.carts", "returns", "logs.web"]), Dev::start(&[]));
    let mut terminal = open_terminal()?;
    target.bootstrap().clone_into(&mut terminal.bootstrap);
    terminal.run(&format!("echo bootstrap.servers={} > source.properties", source.bootstrap()))?;
    for example in help_examples(BINARY.as_ref(), &["mirror"])? {
        if example.contains(" promote ") {
            wait_until("the mirror has its topics", || target.ok(&["topic", "list"]).contains("returns"));
        }
        terminal.run(&example.replace(EXAMPLE_SOURCE, source.bootstrap()))?;
    }
    target.ok_with(&["produce", "orders"], b"4\n");
    wait_for_values(&target, "orders", "1\n2\n3\n4\n");
    let of_dev = help_examples(BINARY.as_ref(), &["dev"])?.into_iter().find(|example| example.contains("--mirror"));
    terminal.serve(&of_dev.unwrap().replace(EXAMPLE_SOURCE, source.bootstrap()))
}

fn section<const N: usize>(heading: &str) -> Result<[Step; N]> {
    read_section(GUIDE, heading)
}

/// Runs a block, and compares its output with the page. The blocks name their clusters by profiles.
fn follow(terminal: &mut Terminal, step: &Step) -> Result<()> {
    step.check_output(&terminal.run(&format!("unset ODRADEK_BOOTSTRAP_SERVER\n{}", step.commands))?)
}

fn start_region(terminal: &mut Terminal, name: &str, options: &[&str]) -> Result<Dev> {
    let dev = Dev::start(&[options, &WITH_ACLS, &[ONE_OFFSETS_PARTITION]].concat());
    let (folder, address) = (".config/odradek/profiles", dev.bootstrap());
    let files = format!("{name}-reader.properties {folder}/{name}.properties");
    terminal.run(&format!("mkdir -p {folder}; echo bootstrap.servers={address} | tee {files}"))?;
    Ok(dev)
}

#[test]
fn the_standby_of_the_guide_fails_over_comes_back_and_swaps() -> Result<()> {
    let ([create, describe], [fail_over]) = (section("Create the standby")?, section("Fail over")?);
    let ([reverse, check, save], [promote, restore, allow]) = (section("Come back")?, section("Swap the clusters")?);
    ensure!(read_steps(GUIDE)?.len() == 9, "the guide has commands that no test runs");
    let (mut terminal, folder) = (open_terminal()?, tempfile::tempdir()?);
    let data = format!("--data-dir={}", folder.path().join("east").display());
    let east = start_region(&mut terminal, "east", &[&data])?;
    let west = start_region(&mut terminal, "west", &["--no-registry"])?;
    east.bootstrap().clone_into(&mut terminal.bootstrap);
    terminal.run(&format!(
        "seq 3 | odradek produce orders --create; echo 1 | odradek produce invoices --create
        odradek group reset billing --topic orders --to 2 --yes
        echo '\"string\"' > order.avsc; odradek schema register orders-value order.avsc --registry {}",
        east.registry_url()
    ))?;
    follow(&mut terminal, &create)?;
    eventually(TIMEOUT, || follow(&mut terminal, &describe))?;

    // The region is lost with one record that was not copied.
    east.stop();
    let east = Dev::start(&[&data, "--no-registry", ONE_OFFSETS_PARTITION]);
    east.ok_with(&["produce", "orders"], b"lost\n");
    east.stop();
    follow(&mut terminal, &fail_over)?;
    west.ok_with(&["produce", "orders"], b"4\n");
    assert_eq!(west.ok(&["consume", "orders", "--group=billing", "--exit-at-end"]), "3\n4\n");

    let east = start_region(&mut terminal, "east", &[&data, "--no-registry"])?;
    follow(&mut terminal, &reverse)?;
    eventually(TIMEOUT, || follow(&mut terminal, &check))?;
    follow(&mut terminal, &save)?;
    let lost: serde_json::Value = serde_json::from_str(&terminal.run("cat orders-0.lost.json")?)?;
    assert_eq!((&lost["offset"], &lost["value"]), (&json!(3), &json!("lost")));
    wait_for_values(&east, "orders", "1\n2\n3\n4\n");
    wait_until_caught_up(&east, "from-west");

    follow(&mut terminal, &promote)?;
    east.ok_with(&["produce", "orders"], b"5\n");
    assert_eq!(east.ok(&["consume", "orders", "--group=billing", "--exit-at-end"]), "5\n");
    follow(&mut terminal, &restore)?;
    wait_for_values(&west, "orders", "1\n2\n3\n4\n5\n");
    follow(&mut terminal, &allow)?;
    assert_eq!(west.records("_schemas", &[]), east.records("_schemas", &[]));
    Ok(())
}
