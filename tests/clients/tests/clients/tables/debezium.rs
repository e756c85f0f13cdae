// SPDX-License-Identifier: Apache-2.0
//! Debezium copies a changing table of PostgreSQL through Avro into a compacted topic. With `--mode latest`, the Iceberg table
//! must become equal to it, although the capture is killed again and again.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_client_tests::connect::{ConnectWorker, WorkerOptions};
use odradek_client_tests::databases::{DatabaseServer, SqlSession};
use odradek_client_tests::native;
use odradek_harness::{CaptureProcess, DevCluster, Random, TestFolder, eventually, jars};
use serde_json::{Value, json};

use super::readers::read_tables;
use super::{RECOVERY_TIMEOUT, SETTINGS};
use crate::ecosystem::tables::{CREATE_TABLE, TOPIC, TOPIC_SETTINGS, source};
use crate::numbered::seed;

/// Confluent's converter, in the package to which Pulsar has moved it.
const CONVERTER: &str = "org.apache.pulsar.kafka.shade.io.confluent.connect.avro.AvroConverter";
/// Rows that exist before Debezium starts, which it reads in its initial snapshot.
const FIRST_ROWS: u64 = 300;
/// The capture is killed once in each round.
const ROUNDS: u32 = 8;

fn connector(database: &DatabaseServer, registry: &str) -> Value {
    let mut settings = source(database);
    for part in ["key", "value"] {
        settings[format!("{part}.converter")] = json!(CONVERTER);
        settings[format!("{part}.converter.schema.registry.url")] = json!(registry);
    }
    settings["transforms"] = json!("unwrap");
    settings["transforms.unwrap.type"] = json!("io.debezium.transforms.ExtractNewRecordState");
    settings["transforms.unwrap.delete.tombstone.handling.mode"] = json!("tombstone");
    settings
}

/// Changes random rows, and counts the changes that have found one.
struct Changes {
    session: SqlSession,
    random: Random,
    last_id: u64,
    has_note: bool,
    counts: BTreeMap<&'static str, usize>,
}

impl Changes {
    fn add_column(&mut self) -> Result<()> {
        self.has_note = true;
        self.session.run("ALTER TABLE items ADD COLUMN note text;").map(drop)
    }

    /// About 50 changes a second, of which a tenth is rolled back.
    fn run(&mut self, transactions: u64) -> Result<()> {
        for _ in 0..transactions {
            let is_committed = !self.random.one_in(10);
            self.session.run("BEGIN;")?;
            for _ in 0..5 {
                let (kind, statement) = self.next_statement();
                let rows = self.session.run(&format!("{statement} RETURNING id;"))?.len();
                *self.counts.entry(kind).or_default() += if is_committed { rows } else { 0 };
            }
            self.session.run(if is_committed { "COMMIT;" } else { "ROLLBACK;" })?;
            sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    fn next_statement(&mut self) -> (&'static str, String) {
        let (id, price) = (self.random.between(1, self.last_id + 1), self.random.within(-9999, 9999));
        let insert = |id| format!("INSERT INTO items VALUES ({id}, 'Größe {id}', {price} / 100.0, 0, false)");
        let update = |change: &str| format!("UPDATE items SET {change} WHERE id = {id}");
        match self.random.between(0, 10) {
            0 => {
                self.last_id += 1;
                ("inserts", insert(self.last_id))
            }
            1 => {
                self.last_id += 1;
                ("changed primary keys", update(&format!("id = {}", self.last_id)))
            }
            2 | 3 => ("inserts of deleted keys", format!("{} ON CONFLICT DO NOTHING", insert(id))),
            4 | 5 => ("deletes", format!("DELETE FROM items WHERE id = {id}")),
            6 | 7 if self.has_note => ("updates of the added column", update(&format!("note = 'note {price}'"))),
            _ => ("updates", update("amount = amount + 1, sold = NOT sold, price = -price")),
        }
    }

    /// All rows by their ids, in the notation of the readers.
    fn rows(&mut self) -> Result<Vec<Value>> {
        let query = "SELECT to_jsonb(items) || jsonb_build_object('price', price::text) FROM items ORDER BY id;";
        self.session.run(query)?.iter().map(|row| Ok(serde_json::from_str(row)?)).collect()
    }
}

fn wait_until_equal(expected: &[Value], table: &str) -> Result<()> {
    let sources = ["pyiceberg", "iceberg_scan"].map(|reader| format!("{reader}:{table}"));
    eventually(RECOVERY_TIMEOUT, || {
        // Each attempt starts Python.
        sleep(Duration::from_secs(3));
        for (mut rows, source) in read_tables(&sources, &[])?.into_iter().zip(&sources) {
            rows.sort_by_key(|row| row["id"].as_i64());
            for (row, expected) in rows.iter_mut().zip(expected) {
                let origin = row.as_object_mut().and_then(|row| row.remove("_kafka")).context("no _kafka")?;
                ensure!(row == expected, "{source} has {row} from {origin}, and PostgreSQL has {expected}");
            }
            ensure!(rows.len() == expected.len(), "{source} has {} of {} rows", rows.len(), expected.len());
        }
        Ok(())
    })
}

#[test]
#[ignore = "takes minutes: make check-tables"]
fn the_latest_rows_equal_the_table_that_debezium_copies() -> Result<()> {
    let (seed, dev, folder) = (seed()?, DevCluster::start(1, SETTINGS)?, TestFolder::create()?);
    println!("seed {seed}");
    let (postgres, bootstrap, registry) = (DatabaseServer::start_postgres()?, dev.bootstrap(), dev.registry().url());
    let mut session = postgres.connect()?;
    session.run(&format!(
        "{CREATE_TABLE} INSERT INTO items SELECT id, 'item ' || id, NULL, id, true FROM generate_series(1, {FIRST_ROWS}) AS id;"
    ))?;
    native::create_topic(&bootstrap, TOPIC, 3, &TOPIC_SETTINGS[..3])?;
    // A worker takes each entry of these folders for one plugin.
    let plugins = [jars::connect_plugins()?, folder.path().join("plugins")];
    std::fs::create_dir(&plugins[1])?;
    std::os::unix::fs::symlink(jars::table_program("avro-converter")?, plugins[1].join("converter"))?;
    // This converter is older than the manifests by which a worker finds its plugins.
    let settings =
        format!("plugin.path={},{}\nplugin.discovery=only_scan\n", plugins[0].display(), plugins[1].display());
    let options = WorkerOptions { replicas: 1, ..WorkerOptions::default() };
    let mut worker = ConnectWorker::start_with(&bootstrap, options, &settings, folder.path())?;
    worker.create("source", &connector(&postgres, &registry), RECOVERY_TIMEOUT)?;
    let storage = folder.path().join("lake").display().to_string();
    let options = ["-b", &bootstrap, "--registry", &registry, "--storage", &storage];
    let mut capture = CaptureProcess::start(&[&[TOPIC, "--mode=latest", "--interval=500ms"][..], &options].concat())?;

    let mut changes =
        Changes { session, random: Random::new(seed), last_id: FIRST_ROWS, has_note: false, counts: BTreeMap::new() };
    for round in 1..=ROUNDS {
        if round == ROUNDS / 2 + 1 {
            changes.add_column()?;
        }
        let transactions = changes.random.between(20, 40);
        changes.run(transactions)?;
        capture.process.check_running()?;
        capture.process.kill();
        changes.run(15)?;
        capture.restart()?;
        ensure!(worker.is_connector_running("source")?, "the connector does not run: {}", worker.log_tail());
        if round % (ROUNDS / 2) == 0 {
            let expected = changes.rows()?;
            let outcome = wait_until_equal(&expected, &format!("{storage}/{TOPIC}"));
            outcome.with_context(|| format!("the capture's log:\n{}", capture.process.log_tail()))?;
            println!("{round} kills, {:?}: both tables have the same {} rows", changes.counts, expected.len());
        }
    }
    ensure!(changes.counts.values().filter(|count| **count > 0).count() == 6, "a kind of change is missing");
    Ok(())
}
