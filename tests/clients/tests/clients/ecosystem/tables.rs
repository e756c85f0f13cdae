// SPDX-License-Identifier: Apache-2.0
//! Debezium copies a table of PostgreSQL through a compacted topic into MariaDB, while brokers are killed. Every change
//! must arrive.

use anyhow::{Result, anyhow, ensure};
use odradek_client_tests::connect::{ConnectWorker, WorkerOptions};
use odradek_client_tests::databases::{DATABASE, DatabaseServer, SqlSession};
use odradek_client_tests::{kills, native};
use odradek_harness::Random;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

pub(crate) const TOPIC: &str = "shop.public.items";
/// The cleaner of Apache Kafka and of Odradek must have work during the run.
pub(crate) const TOPIC_SETTINGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "5000"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("min.insync.replicas", "2"),
];
/// Rows that exist before Debezium starts, which it reads in its initial snapshot.
const FIRST_ROWS: u64 = 1_000;
pub(crate) const CREATE_TABLE: &str = "CREATE TABLE items (id bigint PRIMARY KEY, name text NOT NULL, price numeric(10, 2), \
     amount integer NOT NULL, sold boolean NOT NULL);";
const SELECT: &str = "SELECT id, name, price, amount, CASE WHEN sold THEN 'yes' ELSE 'no' END FROM items ORDER BY id;";
/// Time between two transactions of ten changes each.
const TRANSACTION_INTERVAL: Duration = Duration::from_millis(50);
/// Timeout for the start of a connector.
const CONNECTOR_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout for the last changes, once all brokers run.
const ARRIVAL_TIMEOUT: Duration = Duration::from_mins(3);

pub(crate) fn source(database: &DatabaseServer) -> Value {
    json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": database.port().to_string(),
        "database.user": DATABASE,
        "database.password": DATABASE,
        "database.dbname": DATABASE,
        "topic.prefix": "shop",
        "table.include.list": "public.items",
    })
}

fn sink(database: &DatabaseServer) -> Value {
    json!({
        "connector.class": "io.debezium.connector.jdbc.JdbcSinkConnector",
        "topics": TOPIC,
        "connection.url": format!("jdbc:mariadb://127.0.0.1:{}/{DATABASE}", database.port()),
        "connection.username": DATABASE,
        "connection.password": DATABASE,
        "collection.name.format": "items",
        "primary.key.mode": "record_key",
        "insert.mode": "upsert",
        "delete.enabled": "true",
        "schema.evolution": "basic",
    })
}

/// Changes the table in transactions until `stop` is set. Returns the numbers of inserted, updated and deleted rows.
fn change_rows(session: &mut SqlSession, stop: &AtomicBool) -> Result<[u64; 3]> {
    let mut random = Random::new(1);
    let (mut next, mut counts) = (FIRST_ROWS + 1, [0; 3]);
    while !stop.load(Ordering::Relaxed) {
        let mut statements = "BEGIN;\n".to_owned();
        for _ in 0..10 {
            let row = random.between(1, next);
            match random.between(0, 10) {
                0..4 => {
                    writeln!(
                        statements,
                        "INSERT INTO items VALUES ({next}, 'Größe {next}', {next} / 100.0, 0, false);"
                    )?;
                    next += 1;
                    counts[0] += 1;
                }
                4..8 => {
                    writeln!(statements, "UPDATE items SET amount = amount + 1, sold = NOT sold WHERE id = {row};")?;
                    counts[1] += 1;
                }
                _ => {
                    writeln!(statements, "DELETE FROM items WHERE id = {row};")?;
                    counts[2] += 1;
                }
            }
        }
        session.run(&(statements + "COMMIT;"))?;
        std::thread::sleep(TRANSACTION_INTERVAL);
    }
    Ok(counts)
}

/// Describes the first difference between two sorted lists of rows.
fn difference(expected: &[String], copied: &[String]) -> Option<String> {
    if expected == copied {
        return None;
    }
    let at = expected.iter().zip(copied).position(|(expected, copied)| expected != copied);
    let at = at.unwrap_or(expected.len().min(copied.len()));
    Some(format!(
        "{} rows and {} copied; the first difference: {:?}, copied {:?}",
        expected.len(),
        copied.len(),
        expected.get(at),
        copied.get(at)
    ))
}

#[test]
#[ignore = "takes minutes: make check-ecosystem"]
#[expect(clippy::print_stdout, reason = "the size of the run")]
fn a_table_is_copied_exactly_while_brokers_are_killed() -> Result<()> {
    let (kills, mut brokers) = (kills::count()?, kills::start_brokers()?);
    let bootstrap = brokers.bootstrap();
    let (postgres, mariadb) = (DatabaseServer::start_postgres()?, DatabaseServer::start_mariadb()?);
    let mut session = postgres.connect()?;
    session.run(CREATE_TABLE)?;
    session.run(&format!(
        "INSERT INTO items SELECT id, 'item ' || id, NULL, id, true FROM generate_series(1, {FIRST_ROWS}) AS id;"
    ))?;
    native::create_replicated_topic(&bootstrap, TOPIC, 3, 3, &TOPIC_SETTINGS)?;
    let folder = tempfile::tempdir()?;
    let options = WorkerOptions { replicas: 3, has_databases: true, is_exactly_once: false };
    let mut worker = ConnectWorker::start(&bootstrap, options, folder.path())?;
    worker.create("source", &source(&postgres), CONNECTOR_TIMEOUT)?;
    worker.create("sink", &sink(&mariadb), CONNECTOR_TIMEOUT)?;

    let stop = AtomicBool::new(false);
    let [inserted, updated, deleted] = std::thread::scope(|scope| {
        let writer = scope.spawn(|| change_rows(&mut session, &stop));
        let killed = kills::kill_in_turn(&mut brokers, kills, || {
            // A connector that has failed stays so; its trace is the error.
            worker.is_connector_running("source")?;
            worker.is_connector_running("sink")?;
            worker.check_running()
        });
        stop.store(true, Ordering::Relaxed);
        let counts = writer.join().map_err(|_| anyhow!("the writer panicked"))?;
        killed?;
        counts
    })?;

    let expected = session.run(SELECT)?;
    let (mut copy, deadline) = (mariadb.connect()?, Instant::now() + ARRIVAL_TIMEOUT);
    while let Some(difference) = difference(&expected, &copy.run(SELECT)?) {
        ensure!(Instant::now() < deadline, "after {ARRIVAL_TIMEOUT:?} {difference}; worker: {}", worker.log_tail());
        std::thread::sleep(Duration::from_millis(500));
    }
    println!(
        "{kills} kills, {inserted} rows inserted, {updated} updated, {deleted} deleted: both tables have the same {} rows",
        expected.len()
    );
    Ok(())
}
