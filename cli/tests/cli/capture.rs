// SPDX-License-Identifier: Apache-2.0
//! `odradek capture` with a real broker and the real registry. `capture/readers.rs` reads its tables with DuckDB and pyiceberg.
mod console;
mod readers;

use std::collections::BTreeSet;
use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use odradek_client_tests::transactional::TransactionalProducer;
use odradek_harness::{CaptureProcess as Capture, RegistryApi, TIMEOUT, TestFolder, checkout, eventually, http, ports};
use serde_json::{Value, json};

use crate::process::Dev;
use crate::{ONE_OFFSETS_PARTITION, assert_has};

const SMALL_CLUSTER: [&str; 2] = [ONE_OFFSETS_PARTITION, "--set=transaction.state.log.num.partitions=1"];

fn spawn(dev: &Dev, storage: &str, arguments: &[&str]) -> Result<Capture> {
    let common = ["-b", dev.bootstrap(), "--registry", dev.registry_url(), "--storage", storage];
    Capture::spawn(&[&common, arguments].concat())
}

/// Waits until the statuses of all tables meet the condition, and returns them.
fn wait_for(capture: &mut Capture, holds: impl Fn(&Value) -> bool) -> Result<Value> {
    capture.process.eventually(TIMEOUT, || {
        let tables = capture.api.tables()?;
        ensure!(holds(&tables), "{tables:#}");
        Ok(tables)
    })
}

/// Waits until each table of a capture that has started after the last record contains all records.
fn wait_until_caught_up(capture: &mut Capture) -> Result<Value> {
    wait_for(capture, |tables| tables.as_array().unwrap().iter().all(|table| table["lag"] == 0))
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect()
}

/// The rows of a directory with JSON lines, by partition and offset.
fn read_json_lines(directory: &Path) -> Result<Vec<Value>> {
    let mut text = String::new();
    for path in files_below(directory).iter().filter(|path| path.to_string_lossy().ends_with(".jsonl.gz")) {
        flate2::read::GzDecoder::new(fs::File::open(path)?).read_to_string(&mut text)?;
    }
    let mut rows = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    rows.sort_by_key(|row| ["partition", "offset"].map(|name| row["_kafka"][name].as_i64()));
    Ok(rows)
}

fn compare_metrics_with_the_page(capture: &Capture) -> Result<()> {
    let (page, scrape) = (checkout().join("docs/reference/metrics.md"), http::get(capture.metrics, "/metrics")?.body);
    let names = |text: &str, start: &str| -> BTreeSet<String> {
        let names = text.lines().filter_map(|line| line.strip_prefix(start)?.split([' ', '`']).next());
        names.map(|name| name.trim_end_matches("_total").to_owned()).collect()
    };
    assert_eq!(names(&scrape, "# TYPE odradek_capture_"), names(&fs::read_to_string(page)?, "| `odradek_capture_"));
    Ok(())
}

fn frame(id: i64, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &(id as i32).to_be_bytes(), payload].concat()
}

#[test]
fn each_committed_record_is_written_once_although_writers_race_and_are_killed() -> Result<()> {
    let (dev, folder) = (Dev::start(&SMALL_CLUSTER), TestFolder::create()?);
    dev.ok(&["topic", "create", "orders", "--partitions", "2"]);
    let registry = RegistryApi::of_dev(&dev.ready);
    registry.succeed("PUT /config", &json!({"compatibility": "NONE"}))?;
    let start =
        || spawn(&dev, &folder.path().to_string_lossy(), &["orders", "--format=json-lines", "--interval=200ms"]);
    let mut writers = [start()?, start()?];
    let (producer, mut expected) = (TransactionalProducer::start(dev.bootstrap(), "shop")?, [Vec::new(), Vec::new()]);
    for version in 0..4_u8 {
        let field = format!("field_{version}");
        let schema = json!({"type": "record", "name": "Order", "fields": [{"name": field, "type": "int"}]});
        let id = registry.register("orders-value", "AVRO", &schema.to_string())?;
        for number in 0..6_u8 {
            let partition = usize::from(number % 2);
            producer.begin()?;
            producer.write_bytes("orders", partition as i32, &frame(id, &[2 * number]))?;
            if number % 3 == 1 {
                producer.abort()?;
            } else {
                producer.commit()?;
                expected[partition].push((field.clone(), number));
            }
        }
        writers[usize::from(version % 2)].restart()?;
    }
    // The records of an open transaction must wait.
    producer.begin()?;
    producer.write("orders", 0, "open")?;
    let expected = expected.concat();
    eventually(TIMEOUT, || {
        ensure!(read_json_lines(&folder.path().join("orders"))?.len() >= expected.len(), "rows are missing");
        Ok(())
    })?;
    for writer in &mut writers {
        assert_eq!(writer.process.terminate(TIMEOUT)?.0.code(), Some(0));
    }
    let rows = read_json_lines(&folder.path().join("orders"))?;
    assert_eq!(rows.len(), expected.len(), "{rows:#?}");
    for (row, (field, number)) in rows.iter().zip(expected) {
        assert_eq!((&row[&field], &row["_kafka"]["error"]), (&json!(number), &Value::Null), "{row}");
    }
    Ok(())
}

#[test]
fn gaps_and_replaced_topics_are_reported_and_stop_no_other_table() -> Result<()> {
    let (dev, folder) = (Dev::start(&SMALL_CLUSTER), TestFolder::create()?);
    let storage = folder.path().to_string_lossy();
    let start =
        |more: &[&str]| spawn(&dev, &storage, &[&["logs:json", "users:bytes", "--format=json-lines"], more].concat());
    let values = |topic| -> Result<Vec<Value>> {
        Ok(read_json_lines(&folder.path().join(topic))?.iter().map(|row| row["value"].clone()).collect())
    };
    dev.ok_with(&["produce", "logs", "--create"], b"1\nnot JSON\n");
    dev.ok_with(&["produce", "users", "--create"], b"ada\n");
    // SIGTERM commits what has been read. A table runs a moment before it has its first records, so one start may not be enough.
    eventually(TIMEOUT, || {
        let mut capture = start(&["--interval=12h"])?;
        wait_for(&mut capture, |tables| tables[0]["state"] == "Running" && tables[1]["state"] == "Running")?;
        assert_eq!(capture.process.terminate(TIMEOUT)?.0.code(), Some(0));
        ensure!(values("logs")?.len() == 2 && values("users")?.len() == 1, "not all records are committed");
        Ok(())
    })?;
    assert_eq!((values("logs")?, values("users")?.len()), (vec![json!("1"), Value::Null], 1));

    dev.ok_with(&["produce", "logs"], b"2\n3\n4\n");
    dev.ok(&["topic", "trim", "logs", "--before", "4", "--yes"]);
    dev.ok(&["topic", "delete", "users", "--yes"]);
    dev.ok_with(&["produce", "users", "--create"], b"bob\neve\n");
    let mut capture = start(&["--interval=200ms"])?;
    let tables = wait_for(&mut capture, |tables| tables[0]["rows"] == 1 && tables[1]["state"] == "Stopped")?;
    assert_eq!(tables[0]["lastGap"], "partition 0, offsets 2 to 3");
    assert_eq!(capture.metric(r#"odradek_capture_missed_offsets_total{topic="logs"}"#)?.to_string(), "2");
    assert_eq!(capture.metric(r#"odradek_capture_stopped{topic="users"}"#)?.to_string(), "1");
    compare_metrics_with_the_page(&capture)?;
    assert_has(&http::get(capture.metrics, "/readyz")?.body, "the table of users has stopped");
    eventually(TIMEOUT, || {
        let group = String::from_utf8(dev.run_with(&["group", "describe", "odradek-capture"], b"").stdout)?;
        ensure!(group.lines().any(|line| line.split_whitespace().take(4).eq(["logs", "0", "5", "5"])), "{group}");
        Ok(())
    })?;
    drop(capture);

    // If no table is left, the command ends, and says what to do.
    let output = dev.run_with(&["capture", "users:bytes", "--format=json-lines", "--storage", &storage], b"");
    let errors = String::from_utf8(output.stderr)?;
    assert_eq!(output.status.code(), Some(1), "{errors}");
    let restart = errors.lines().last().unwrap().split(' ').find(|word| word.ends_with("=beginning")).unwrap();
    wait_until_caught_up(&mut start(&["--interval=200ms", restart])?)?;
    assert_eq!((values("logs")?.len(), values("users")?.len()), (3, 3));
    Ok(())
}

#[test]
fn wrong_settings_stop_the_capture_before_it_writes_anything() -> Result<()> {
    let authorizer = "--set=authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let dev = Dev::start(&[authorizer, "--set=allow.everyone.if.no.acl.found=true"]);
    let (folder, [port]) = (TestFolder::create()?, ports::free()?);
    dev.ok(&["topic", "create", "orders"]);
    dev.ok(&["topic", "create", "secrets"]);
    dev.ok(&["acl", "create", "--principal", "User:ANONYMOUS", "--operation", "describe", "--topic", "secrets"]);
    let (lake, nowhere) = (folder.path().join("lake"), format!("http://127.0.0.1:{port}"));
    let (lake, deep) = (lake.to_string_lossy(), format!("{}/missing/lake", folder.path().display()));
    for (storage, arguments, code, reason) in [
        (&*lake, &["ordrs"][..], 1, "topic ordrs does not exist"),
        (&lake, &["secrets"], 1, "may not read topic secrets"),
        (&lake, &["orders", "--registry", &nowhere], 1, "schema registry is not available"),
        (&lake, &["orders", "--catalog", &nowhere, "--namespace", "shop"], 1, "cannot reach the catalog"),
        (&lake, &["orders", "--catalog", dev.registry_url(), "--namespace", "shop"], 1, "check the catalog's URL"),
        (&deep, &["orders"], 1, "cannot create the directory"),
        ("ftp://lake", &["orders"], 2, "must begin with s3://"),
        (&lake, &["orders", "orders:json"], 2, "named twice"),
        (&lake, &["orders", "--interval=13h"], 2, "at most 12h"),
        (&lake, &["orders", "--format=parquet", "--retention=7d"], 2, "need --format iceberg"),
        (&lake, &["orders", "--mode=latest", "--format=parquet"], 2, "needs --format iceberg"),
        (&lake, &["orders", "--mode=latest", "--retention=7d"], 2, "cannot be used with --retention"),
        (&lake, &["orders", "--max-keys=5"], 2, "needs --mode latest"),
        (&lake, &["orders", "--listen=0.0.0.0:0"], 2, "--allow-anonymous"),
    ] {
        let output = dev.run_with(&[&["capture", "--storage", storage], arguments].concat(), b"");
        assert_has(&String::from_utf8(output.stderr)?, reason);
        assert_eq!((output.status.code(), Path::new(storage).exists()), (Some(code), false), "{arguments:?}");
    }
    Ok(())
}

#[test]
fn a_supervised_capture_reports_failed_checks_only_to_the_holder_of_its_token() -> Result<()> {
    let (dev, folder, [port]) = (Dev::start(&SMALL_CLUSTER), TestFolder::create()?, ports::free()?);
    dev.ok_with(&["produce", "logs", "--create"], b"not JSON\n");
    dev.ok(&["topic", "create", "orders"]);
    let token = folder.path().join("token");
    fs::write(&token, "open-sesame\n")?;
    let mut capture = Capture::spawn(&[
        "logs:json",
        "orders",
        "--keep-running",
        "--on-bad-record=stop",
        &format!("--bootstrap-server={}", dev.bootstrap()),
        &format!("--registry=http://127.0.0.1:{port}"),
        &format!("--storage={}/lake", folder.path().display()),
        &format!("--status-token-file={}", token.display()),
    ])?;
    let address = capture.api.0.to_string();
    let get = |headers: &[&str]| http::read(http::send(&address, TIMEOUT, "GET /status", headers, "")?);
    capture.process.eventually(TIMEOUT, || {
        let tables = get(&["Authorization: Bearer open-sesame"])?.json()["tables"].take();
        ensure!(tables[0]["state"] == "Stopped" && tables[1]["state"] == "Waiting", "{tables:#}");
        assert_has(tables[1]["reason"].as_str().unwrap(), "schema registry is not available");
        Ok(())
    })?;
    for headers in [&[][..], &["Authorization: Bearer open"], &["Authorization: Bearer open-sesamE"]] {
        assert_eq!(get(headers)?.status, 401);
    }
    Ok(())
}

#[test]
fn an_id_is_unknown_only_if_the_registry_itself_says_so() -> Result<()> {
    let (dev, folder) = (Dev::start(&SMALL_CLUSTER), TestFolder::create()?);
    let mut registry = odradek_harness::RegistryProcess::start(&["-b", dev.bootstrap(), "--topic=own", "--group=own"])?;
    let id = registry.api.register("orders-value", "AVRO", r#""string""#)?;
    dev.ok(&["topic", "create", "orders"]);
    let (url, storage) = (registry.api.url(), folder.path().to_string_lossy());
    let mut capture = Capture::start(&[
        "orders",
        "--format=json-lines",
        "--interval=200ms",
        &format!("--bootstrap-server={}", dev.bootstrap()),
        &format!("--registry={url}"),
        &format!("--storage={storage}"),
    ])?;
    registry.process.kill();
    dev.ok_with(&["produce", "orders"], &[frame(id, b"\x02a\n"), frame(id + 100, b"\x02b\n")].concat());
    let tables = wait_for(&mut capture, |tables| tables[0]["state"] == "Waiting")?;
    assert_has(tables[0]["reason"].as_str().unwrap(), "schema registry is not available");

    registry.restart()?;
    wait_for(&mut capture, |tables| tables[0]["rows"] == 2 && tables[0]["badRecords"] == 1)?;
    let rows = read_json_lines(&folder.path().join("orders"))?;
    assert_eq!(rows[0]["value"], "a");
    assert_eq!(rows[1]["_kafka"]["error"], format!("the registry has no schema {}", id + 100));
    Ok(())
}
