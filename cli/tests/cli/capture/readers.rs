// SPDX-License-Identifier: Apache-2.0
//! DuckDB and pyiceberg read what the capture writes. Also runs the commands of the guide and of the help.
#[allow(dead_code, reason = "the tests of the columns use the rest")]
#[path = "../../../../services/capture/columns/tests/columns/samples.rs"]
mod samples;

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::documented::{Step, help_examples, read_steps};
use odradek_harness::{RegistryApi, StoreProgram, StoreServer, TIMEOUT, TestFolder, checkout, eventually, jars, ports};
use odradek_registry_formats::Format;
use serde_json::{Value, json};

use super::{SMALL_CLUSTER, frame, spawn, wait_for, wait_until_caught_up};
use crate::http::Console;
use crate::process::{BINARY, Dev};
use crate::terminal::{PROGRAMS, Terminal};
use crate::{ONE_OFFSETS_PARTITION, assert_has};
use samples::{Sample, is_same};

const GUIDE: &str = "docs/guides/tables.md";
const TOPICS: [(&str, Format); 3] = [("avro", Format::Avro), ("protobuf", Format::Protobuf), ("json", Format::Json)];

/// The steps of the guide that need no Kubernetes. `make e2e` runs the others.
fn local_steps() -> Result<Vec<Step>> {
    Ok(read_steps(GUIDE)?.into_iter().filter(|step| step.heading != "Run it on Kubernetes").collect())
}

/// A terminal in which `duckdb` is `readers.py`.
fn open_terminal() -> Result<Terminal> {
    let (mut terminal, script) = (Terminal::open()?, checkout().join("cli/tests/cli/capture/readers.py"));
    let command = format!("exec '{}' '{}' \"$@\"", jars::tables_python()?.display(), script.display());
    terminal.write_script(&format!("{PROGRAMS}/duckdb"), &command)?;
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH"))?;
    Ok(terminal)
}

#[test]
#[ignore = "needs pyiceberg and DuckDB: make test-all"]
fn readers_get_each_committed_value_of_random_schemas_once() -> Result<()> {
    let (dev, folder) = (Dev::start(&SMALL_CLUSTER), TestFolder::create()?);
    let registry = RegistryApi::of_dev(&dev.ready);
    registry.succeed("PUT /config", &json!({"compatibility": "NONE"}))?;
    for (topic, _) in TOPICS {
        dev.ok(&["topic", "create", topic, "--partitions", "1"]);
    }
    let directory = |format: &str| format!("{}/{format}", folder.path().display());
    let start = |format| {
        let arguments = ["avro", "protobuf", "json", "--interval=200ms", "--format", format, "--group", format];
        spawn(&dev, &directory(format), &arguments)
    };
    let mut writers = [start("iceberg")?, start("parquet")?];
    let rival = start("iceberg")?;
    let producer = TransactionalProducer::start(dev.bootstrap(), "shop")?;
    let mut samples = TOPICS.map(|(_, format)| (Sample::new(format, 7), Vec::new()));
    for _version in 0..3 {
        for is_aborted in [false, true, false] {
            producer.begin()?;
            for ((topic, format), (sample, expected)) in TOPICS.iter().zip(&mut samples) {
                let id = registry.register(&format!("{topic}-value"), format.name(), &sample.text())?;
                for _ in 0..3 {
                    let (payload, row) = sample.value();
                    producer.write_bytes(topic, 0, &frame(id, &payload))?;
                    expected.extend((!is_aborted).then_some(row));
                }
            }
            if is_aborted { producer.abort()? } else { producer.commit()? }
        }
        for (sample, _) in &mut samples {
            sample.evolve();
        }
        // A commit returns before its markers are written, but the next transaction waits for them.
        producer.begin()?;
        producer.write("avro", 0, "aborted")?;
        producer.abort()?;
        writers.iter_mut().try_for_each(super::Capture::restart)?;
    }
    // Its late write could bring an old version hint back, which the next load of the table repairs.
    drop(rival);
    writers[0].restart()?;
    writers.iter_mut().try_for_each(|writer| wait_until_caught_up(writer).map(drop))?;

    let mut terminal = open_terminal()?;
    let readers = [("pyiceberg", "iceberg"), ("iceberg_scan", "iceberg"), ("read_parquet", "parquet")];
    let tables =
        readers.map(|(reader, format)| TOPICS.map(|(topic, _)| format!("{reader}:{}/{topic}", directory(format))));
    let printed = terminal.run(&format!("duckdb --rows {}", tables.as_flattened().join(" ")))?;
    assert_eq!(printed.lines().count(), tables.as_flattened().len());
    for ((line, table), (_, expected)) in printed.lines().zip(tables.as_flattened()).zip(samples.iter().cycle()) {
        let rows: Vec<Value> = serde_json::from_str(line)?;
        assert_eq!(rows.len(), expected.len(), "{table}");
        for (mut row, expected) in rows.into_iter().zip(expected) {
            let origin = row.as_object_mut().and_then(|row| row.remove("_kafka")).context("no _kafka")?;
            assert!(origin["error"].is_null() && is_same(expected, &row), "{table}, {origin}:\n{expected}\n{row}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs pyiceberg and DuckDB: make test-all"]
fn readers_get_the_latest_row_of_each_key_although_a_tombstone_is_missed() -> Result<()> {
    let (dev, folder) =
        (Dev::start(&[ONE_OFFSETS_PARTITION, "--set=log.cleaner.backoff.ms=100"]), TestFolder::create()?);
    dev.ok(&["topic", "create", "users", "--partitions", "1"]);
    let produce =
        |lines: &str| dev.ok_with(&["produce", "users", "--key-separator=:", "--empty-as-null"], lines.as_bytes());
    let start = || spawn(&dev, &folder.path().to_string_lossy(), &["users:json", "--mode=latest", "--interval=100ms"]);
    let (mut capture, mut expected) = (start()?, BTreeMap::from([("missed".to_owned(), "0".to_owned())]));
    produce("missed:0\n");
    // That many commits cause a merge, and leave delete files behind it.
    for round in 0..20 {
        let (changed, deleted) = (format!("key-{}", round % 7), format!("key-{}", round % 3));
        produce(&format!("{changed}:-1\nnew-{round}:1\n{changed}:{round}\n{deleted}:\n"));
        expected.extend([(changed, round.to_string()), (format!("new-{round}"), "1".to_owned())]);
        expected.remove(&deleted);
        wait_for(&mut capture, |tables| tables[0]["rows"] == 1 + 3 * (round + 1))?;
    }
    assert_eq!(capture.process.terminate(TIMEOUT)?.0.code(), Some(0));

    produce("missed:\n");
    expected.remove("missed");
    let settings = ["cleanup.policy=compact", "delete.retention.ms=0", "segment.ms=100", "min.cleanable.dirty.ratio=0"];
    dev.ok(&[&["topic", "alter", "users", "--yes"][..], &settings.map(|setting| ["--set", setting]).concat()].concat());
    expected.insert("filler".to_owned(), "0".to_owned());
    eventually(TIMEOUT, || {
        produce("filler:0\n");
        let records = dev.ok(&["consume", "users", "--exit-at-end", "--output=json"]);
        (!records.contains("missed")).then_some(()).context("compaction has not removed the tombstone")
    })?;
    let mut capture = start()?;
    wait_for(&mut capture, |tables| tables[0]["commits"].as_u64() >= Some(2) && tables[0]["keys"] == expected.len())?;
    assert_eq!(capture.process.terminate(TIMEOUT)?.0.code(), Some(0));

    let table = folder.path().join("users").display().to_string();
    let printed = open_terminal()?.run(&format!("duckdb --rows pyiceberg:{table} iceberg_scan:{table}"))?;
    assert_eq!(printed.lines().count(), 2);
    let expected = Vec::from_iter(expected.into_iter().map(|(key, value)| (json!(STANDARD.encode(key)), json!(value))));
    for line in printed.lines() {
        let rows: Vec<Value> = serde_json::from_str(line)?;
        let found = Vec::from_iter(rows.iter().map(|row| (row["_kafka"]["key"].clone(), row["value"].clone())));
        assert!(found.len() == expected.len() && expected.iter().all(|row| found.contains(row)), "{found:?}");
    }
    Ok(())
}

/// Repeats a query with a pause, since each attempt starts Python.
fn wait_for_output(terminal: &mut Terminal, commands: &str, check: impl Fn(&str) -> Result<()>) -> Result<()> {
    eventually(TIMEOUT, || check(&terminal.run(&format!("sleep 2\n{commands}"))?))
}

#[test]
#[ignore = "needs DuckDB: make test-all"]
fn the_printed_query_works_before_and_after_the_first_record() -> Result<()> {
    let (dev, mut terminal) = (Dev::start(&["--capture", "logs:json", ONE_OFFSETS_PARTITION]), open_terminal()?);
    let query = format!("duckdb -c \"{}\"", dev.ready["captureQueries"][0].as_str().context("no query")?);
    assert_has(&terminal.run(&query)?, "_kafka");
    dev.ok_with(&["produce", "logs", "--create"], b"{\"level\": \"surprising\"}\n");
    wait_for_output(&mut terminal, &query, |printed| printed.contains("surprising").then_some(()).context("no row"))?;

    // The console has the same query, and one for each format of plain files.
    let folder = TestFolder::create()?;
    let start = |format| {
        let arguments = ["logs:json", "--interval=200ms", "--format", format, "--group", format];
        spawn(&dev, &format!("{}/{format}", folder.path().display()), &arguments)
    };
    let mut writers = [start("parquet")?, start("json-lines")?];
    writers.iter_mut().try_for_each(|writer| wait_until_caught_up(writer).map(drop))?;
    let queries = eventually(TIMEOUT, || {
        let page = Console::of(&dev).get("/topics/logs/tables", "").body.replace("&#39;", "'");
        let queries = page.split("<pre>").skip(1).filter_map(|rest| Some(rest.split_once("</pre>")?.0.to_owned()));
        <[String; 3]>::try_from(Vec::from_iter(queries)).ok().context(page)
    })?;
    assert!(queries.iter().any(|query| dev.ready["captureQueries"][0] == **query), "{queries:?}");
    assert_eq!(
        terminal.run(&format!("duckdb -c \"{}\"", queries.join("\"; duckdb -c \"")))?.matches("surprising").count(),
        3
    );
    Ok(())
}

#[test]
#[ignore = "needs DuckDB: make test-all"]
fn the_guide_runs_on_a_laptop() -> Result<()> {
    let (mut terminal, mut second, [port]) = (open_terminal()?, open_terminal()?, ports::free()?);
    let registry = format!("export ODRADEK_SCHEMA_REGISTRY_URL=http://127.0.0.1:{port}");
    let home = terminal.run(&format!("{registry}\npwd"))?;
    // The next test runs the other commands.
    for step in local_steps()?.iter().filter(|step| !step.commands.contains("s3://")) {
        let commands = step.commands.trim();
        if commands.starts_with("odradek dev ") {
            terminal.serve(&format!("{commands} --registry-port {port} {ONE_OFFSETS_PARTITION}"))?;
        } else if commands.starts_with("odradek capture ") {
            second.bootstrap.clone_from(&terminal.bootstrap);
            second.serve(&format!("{registry}; cd {home}{commands}"))?;
        } else if commands.starts_with("duckdb ") {
            wait_for_output(&mut terminal, commands, |printed| step.check_output(printed))?;
        } else {
            step.check_output(&terminal.run(commands)?)?;
        }
    }
    second.stop_server()
}

#[test]
#[ignore = "needs MinIO: make test-all"]
fn the_commands_of_the_guide_and_the_help_write_to_a_bucket() -> Result<()> {
    let (dev, server) = (Dev::start(&SMALL_CLUSTER), StoreServer::start(StoreProgram::Minio)?);
    let mut terminal = Terminal::open()?;
    dev.bootstrap().clone_into(&mut terminal.bootstrap);
    terminal.run(&format!(
        "export PATH=~/{PROGRAMS}:$PATH ODRADEK_SCHEMA_REGISTRY_URL={} AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={}
        for topic in orders logs; do echo 1 | odradek produce $topic --create; done
        echo secret > secret.txt",
        dev.registry_url(),
        StoreServer::ACCESS_KEY,
        StoreServer::SECRET_KEY,
    ))?;
    let steps = local_steps()?.into_iter().map(|step| step.commands).filter(|commands| commands.contains("s3://"));
    let bucket = format!("s3://{}/shop --endpoint {}", StoreServer::BUCKET, server.endpoint());
    for command in steps.chain(help_examples(BINARY.as_ref(), &["capture"])?) {
        let command = command.trim().replace("s3://lake/shop", &bucket);
        if command.contains("--catalog") {
            // The tests have no catalog server, so these commands only get as far as their first request.
            let error = terminal.run(&command.replace("catalog.example.com", "127.0.0.1:1")).unwrap_err();
            assert_has(&error.to_string(), "exit status: 1");
            assert_has(error.to_string().lines().last().unwrap(), "the catalog");
        } else {
            terminal.serve(&command)?;
        }
    }

    let credentials = format!("--credentials-dir={}", server.credentials_directory().display());
    let (url, endpoint) = (format!("s3://{}/own", StoreServer::BUCKET), format!("--endpoint={}", server.endpoint()));
    for (format, directory) in [("iceberg", "own/logs/data/"), ("parquet", "own/logs/date=")] {
        let mut capture =
            spawn(&dev, &url, &["logs:json", "--interval=200ms", "--format", format, &endpoint, &credentials])?;
        wait_for(&mut capture, |tables| tables[0]["rows"] == 1)?;
        assert_eq!(server.list(StoreServer::BUCKET)?.keys().filter(|key| key.starts_with(directory)).count(), 1);
    }
    server.write_credentials(StoreServer::ACCESS_KEY, "wrong")?;
    let output = dev.run_with(&["capture", "logs:json", "--storage", &url, &endpoint, &credentials], b"");
    assert_has(&String::from_utf8(output.stderr)?, "SignatureDoesNotMatch");
    assert_eq!(output.status.code(), Some(1));
    Ok(())
}
