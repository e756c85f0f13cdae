// SPDX-License-Identifier: Apache-2.0
//! Apache Kafka's own test of compaction. It writes random updates and deletions of keys, reads the topics, and
//! compares the last value of each key.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::round_trip_records;
use odradek_harness::tools::LOG_COMPACTION_TESTER;
use odradek_harness::{Broker, Flavor, JavaTools, StartOptions};

/// The topic is compacted several times while the tester writes to it.
const SETTINGS: &[(&str, &str)] =
    &[("log.segment.bytes", "1048576"), ("log.cleaner.min.cleanable.ratio", "0.1"), ("log.cleaner.backoff.ms", "50")];
/// Records for each one of a usual round trip. A segment has some 50,000 records, so 500,000 fill ten.
const FACTOR: u32 = 500;

/// The numbers in `1000 rows of data produced, 100 rows of data consumed (90.0% reduction).`
fn rows(output: &str) -> Option<(u64, u64)> {
    let line = output.lines().find(|line| line.contains("rows of data produced"))?;
    let mut numbers = line.split_whitespace().filter_map(|word| word.parse().ok());
    Some((numbers.next()?, numbers.next()?))
}

#[test]
#[ignore = "needs Java: make test-all"]
fn kafkas_compaction_tester_finds_the_last_value_of_each_key() -> Result<()> {
    let mut tools = JavaTools::start()?;
    let options = StartOptions { settings: SETTINGS, ..StartOptions::default() };
    let broker = Broker::start_with(Flavor::from_environment()?, options)?;
    let records = FACTOR * round_trip_records();
    let bootstrap = broker.bootstrap();
    let args =
        format!("--bootstrap-server {bootstrap} --messages {records} --duplicates 50 --percent-deletes 10 --sleep 1");
    let run = tools.expect_success(LOG_COMPACTION_TESTER, &args.split(' ').collect::<Vec<_>>(), "")?;
    ensure!(run.stdout.contains("Data verification is completed"), "{}{}", run.stdout, run.stderr);
    let (written, left) = rows(&run.stdout).with_context(|| run.stdout.clone())?;
    ensure!(written == u64::from(records) && 4 * left < written, "{left} of {written} records are left");
    if broker.flavor() == Flavor::Odradek {
        let passes = broker.metric("odradek_log_cleaner_passes_total")?;
        ensure!(passes >= 3.0, "{passes} passes");
    }
    Ok(())
}
