// SPDX-License-Identifier: Apache-2.0
//! Spark reads the capture's tables, and changes them while the capture runs or is down.

use std::collections::BTreeSet;
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use odradek_client_tests::databases::SqlSession;
use odradek_harness::{CaptureProcess, DevCluster, TestFolder};

use super::lake::{Lake, count_merges, java_command};
use super::readers::read_tables;
use super::workload::{Record, TOPICS, Workload, compare};
use super::{Mode, SETTINGS};
use crate::numbered::seed;

/// The topic whose table Spark changes.
const AVRO: usize = 0;
/// Longer than the capture's pause between two fetches, so that each transaction gets its own commit.
const PAUSE: Duration = Duration::from_millis(700);
/// The first statement includes Spark's start, which takes several minutes on an overloaded machine.
const STATEMENT_TIMEOUT: Duration = Duration::from_mins(15);

/// Starts Spark with the catalog `lake`, which has these options.
fn start_spark(folder: &TestFolder, options: &[String], environment: &[(&str, String)]) -> Result<SqlSession> {
    let mut command = java_command("spark", "SparkSql", folder.path())?;
    command.arg("spark.sql.catalog.lake=org.apache.iceberg.spark.SparkCatalog");
    command.arg("spark.sql.catalog.lake.cache-enabled=false");
    command.args(options.iter().map(|option| format!("spark.sql.catalog.lake.{option}")));
    command.envs(environment.iter().cloned()).env("SPARK_LOCAL_IP", "127.0.0.1");
    SqlSession::start(command, STATEMENT_TIMEOUT)
}

fn compare_with_query(spark: &mut SqlSession, query: &str, expected: &[&Record]) -> Result<()> {
    let rows = spark.run(query)?.iter().map(|row| serde_json::from_str(row)).collect::<Result<Vec<_>, _>>()?;
    compare(query, expected, &rows)
}

#[test]
#[ignore = "takes a minute: make check-tables"]
fn spark_reads_the_values_of_random_schemas() -> Result<()> {
    let (seed, dev, folder) = (seed()?, DevCluster::start(1, SETTINGS)?, TestFolder::create()?);
    println!("seed {seed}");
    let (bootstrap, registry) = (dev.bootstrap(), dev.registry());
    let warehouse = format!("warehouse=file://{}", folder.path().display());
    let mut spark = start_spark(&folder, &["type=hadoop".to_owned(), warehouse], &[])?;
    let mut workload = Workload::start(&bootstrap, 1, &registry, seed)?;
    let start = |mode: Mode| {
        let (url, storage) = (registry.url(), format!("--storage={}/{}", folder.path().display(), mode.name()));
        let options = ["-b", &bootstrap, "--registry", &url, "--mode", mode.name(), "--group", mode.name()];
        CaptureProcess::start(&[&TOPICS[..], &options, &[&storage, "--interval=200ms"]].concat())
    };
    let _captures = [start(Mode::Append)?, start(Mode::Latest)?];
    for _version in 0..6 {
        for _ in 0..4 {
            workload.write()?;
            sleep(PAUSE);
        }
        workload.evolve(&registry)?;
    }
    workload.read_topics()?;
    for mode in [Mode::Append, Mode::Latest] {
        for (topic, name) in TOPICS.iter().enumerate() {
            workload.wait_for(mode.name(), topic)?;
            let (table, mut expected) = (format!("lake.{}.{name}", mode.name()), workload.expected(topic, mode));
            compare_with_query(&mut spark, &format!("SELECT * FROM {table}"), &expected)?;
            println!("Spark has read the {} rows of {table}", expected.len());
            // With this filter, Spark skips files by their partitions and their bounds.
            let since_ms = expected.get(expected.len() / 3).context("no rows")?.timestamp_ms;
            expected.retain(|record| record.timestamp_ms >= since_ms);
            let query = format!("SELECT * FROM {table} WHERE _kafka.timestamp >= timestamp_millis({since_ms})");
            compare_with_query(&mut spark, &query, &expected)?;
        }
    }
    Ok(())
}

/// A table in Apache's catalog that a capture and Spark both write.
struct SharedTable {
    mode: Mode,
    /// With its namespace.
    name: String,
    /// The partitions and offsets of the rows that Spark has deleted.
    deleted: BTreeSet<(usize, i64)>,
    spark: SqlSession,
    capture: CaptureProcess,
    workload: Workload,
    lake: Lake,
    dev: DevCluster,
}

impl SharedTable {
    fn start(mode: Mode) -> Result<Self> {
        let (seed, dev) = (seed()?, DevCluster::start(1, SETTINGS)?);
        println!("seed {seed}");
        let (lake, bootstrap, registry) = (Lake::start(seed)?, dev.bootstrap(), dev.registry());
        let options = [
            "type=rest".to_owned(),
            format!("uri={}", lake.catalog_url()),
            format!("s3.endpoint={}", lake.store.endpoint()),
            "s3.path-style-access=true".to_owned(),
        ];
        let spark = start_spark(&lake.folder, &options, &lake.environment())?;
        let (workload, url) = (Workload::start(&bootstrap, 1, &registry, seed)?, registry.url());
        let arguments = [TOPICS[AVRO], "-b", &bootstrap, "--registry", &url, "--mode", mode.name(), "--interval=300ms"];
        let capture = lake.spawn_capture(mode.name(), true, &arguments)?;
        let name = format!("{}.{}", mode.name(), TOPICS[AVRO]);
        Ok(Self { mode, name, deleted: BTreeSet::new(), spark, capture, workload, lake, dev })
    }

    fn expected(&self) -> Vec<Record> {
        let records = self.workload.expected(AVRO, self.mode).into_iter();
        records.filter(|record| !self.deleted.contains(&(record.partition, record.offset))).cloned().collect()
    }

    /// Writes more transactions with a new schema, and checks all rows with Spark.
    fn continue_after(&mut self, step: &str, transactions: usize) -> Result<()> {
        if self.capture.process.check_running().is_err() {
            ensure!(step.contains("down"), "the capture has ended: {}", self.capture.process.log_tail());
            self.capture.restart()?;
        }
        self.workload.evolve(&self.dev.registry())?;
        write_slowly(&mut self.workload, transactions)?;
        self.workload.read_topics()?;
        let (expected, query) = (self.expected(), format!("SELECT * FROM lake.{}", self.name));
        self.workload
            .wait_for(self.mode.name(), AVRO)
            .and_then(|()| compare_with_query(&mut self.spark, &query, &Vec::from_iter(&expected)))
            .with_context(|| format!("after {step}; the capture's log:\n{}", self.capture.process.log_tail()))?;
        println!("{}: {} rows are right after {step}", self.name, expected.len());
        Ok(())
    }

    fn call(&self, procedure: &str, arguments: &str) -> String {
        format!("CALL lake.system.{procedure}(table => '{}', {arguments})", self.name)
    }

    /// Runs a procedure, whose result must have a positive number in the column `effect`.
    fn run(&mut self, procedure: &str, arguments: &str, effect: &str) -> Result<()> {
        let result = self.spark.run(&self.call(procedure, arguments))?.concat();
        let count = serde_json::from_str::<serde_json::Value>(&result)?[effect].as_i64();
        ensure!(count > Some(0), "{procedure} has had no effect: {result}");
        Ok(())
    }

    fn compact(&mut self) -> Result<()> {
        self.run("rewrite_data_files", REWRITE_ALL, "rewritten_data_files_count")
    }

    fn compact_deletes(&mut self) -> Result<()> {
        self.run("rewrite_position_delete_files", REWRITE_ALL, "rewritten_delete_files_count")
    }

    fn expire(&mut self) -> Result<()> {
        let all_but_one = "older_than => TIMESTAMP '2100-01-01 00:00:00', retain_last => 1";
        self.run("expire_snapshots", all_but_one, "deleted_manifest_lists_count")
    }

    /// Deletes every fifth row, by rewriting its file or with a delete file.
    fn delete(&mut self, way: &str) -> Result<()> {
        let doomed: Vec<_> = self.expected().iter().step_by(5).map(|row| (row.partition, row.offset)).collect();
        let conditions = doomed
            .iter()
            .map(|(partition, offset)| format!("(_kafka.partition = {partition} AND _kafka.offset = {offset})"));
        let (table, condition) = (format!("lake.{}", self.name), conditions.collect::<Vec<_>>().join(" OR "));
        self.spark.run(&format!("ALTER TABLE {table} SET TBLPROPERTIES ('write.delete.mode' = '{way}')"))?;
        self.spark.run(&format!("DELETE FROM {table} WHERE {condition}"))?;
        self.deleted.extend(doomed);
        Ok(())
    }

    /// Lets the capture commit more, and returns the statement that undoes those commits.
    fn prepare_rollback(&mut self) -> Result<String> {
        let snapshot = self.lake.metadata(self.mode.name(), TOPICS[AVRO])?["current-snapshot-id"].take();
        self.continue_after("a snapshot for a rollback", 3)?;
        Ok(self.call("rollback_to_snapshot", &format!("snapshot_id => {snapshot}")))
    }

    /// Spark may lose against the capture's commits, and then gives up.
    fn compact_during_commits(&mut self) -> Result<()> {
        let statement = format!("TRY {}", self.call("rewrite_data_files", REWRITE_ALL));
        let Self { spark, workload, .. } = self;
        scope(|scope| {
            let writer = scope.spawn(|| write_slowly(workload, 20));
            while !writer.is_finished() {
                let result = spark.run(&statement)?.concat();
                println!("  {result:.200}");
                ensure!(!result.starts_with("failed") || result.contains("Cannot commit"), "{result}");
            }
            writer.join().map_err(|_| anyhow!("the writer has panicked"))?
        })
    }
}

const REWRITE_ALL: &str = "options => map('rewrite-all', 'true')";

fn write_slowly(workload: &mut Workload, transactions: usize) -> Result<()> {
    (0..transactions).try_for_each(|_| workload.write().map(|()| sleep(PAUSE)))
}

fn share_a_table(mode: Mode) -> Result<()> {
    let mut table = SharedTable::start(mode)?;
    table.continue_after("the start", 4)?;
    // These records cannot share a commit with the first ones, whose keys they repeat.
    table.continue_after("further commits", 4)?;
    if mode == Mode::Latest {
        table.compact_deletes()?;
        table.continue_after("a compaction of the capture's delete files", 3)?;
    }
    table.compact()?;
    table.continue_after("a compaction", 3)?;

    table.capture.process.kill();
    table.compact()?;
    table.expire()?;
    table.continue_after("the expiry of all its snapshots while the capture was down", 3)?;

    table.delete("copy-on-write")?;
    table.continue_after("a DELETE that rewrites files", 6)?;
    table.delete("merge-on-read")?;
    let merges = count_merges(&table.lake.metadata(mode.name(), TOPICS[AVRO])?);
    while count_merges(&table.lake.metadata(mode.name(), TOPICS[AVRO])?) == merges {
        ensure!(table.workload.commits < 150, "the capture merges no files after a DELETE");
        table.continue_after("a DELETE with delete files", 18)?;
    }
    table.delete("merge-on-read")?;
    table.compact_deletes()?;
    table.continue_after("a compaction of Spark's delete files", 3)?;

    let rollback = table.prepare_rollback()?;
    table.spark.run(&rollback)?;
    table.continue_after("a rollback", 3)?;
    let rollback = table.prepare_rollback()?;
    table.capture.process.kill();
    table.spark.run(&rollback)?;
    table.compact()?;
    table.continue_after("a rollback and a compaction while the capture was down", 3)?;

    table.compact_during_commits()?;
    table.expire()?;
    table.continue_after("compactions during its commits, and an expiry", 3)?;

    let (expected, path) = (table.expected(), format!("{}/{}", table.lake.catalog_url(), table.name));
    let sources = ["pyiceberg", "iceberg_scan"].map(|reader| format!("{reader}:{path}"));
    for (rows, source) in read_tables(&sources, &table.lake.environment())?.iter().zip(sources) {
        compare(&source, &Vec::from_iter(&expected), rows)?;
    }
    let status = table.capture.api.tables()?;
    ensure!(status[0]["state"] == "Running" && status[0]["maintenanceError"].is_null(), "{status}");
    Ok(())
}

#[test]
#[ignore = "takes minutes: make check-tables"]
fn a_table_of_all_records_continues_after_sparks_changes() -> Result<()> {
    share_a_table(Mode::Append)
}

#[test]
#[ignore = "takes minutes: make check-tables"]
fn a_table_of_the_latest_rows_continues_after_sparks_changes() -> Result<()> {
    share_a_table(Mode::Latest)
}
