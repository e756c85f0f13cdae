// SPDX-License-Identifier: Apache-2.0
//! The files of a broker, read by Apache Kafka's dump tool.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native::{self, RecordingProducer};
use odradek_client_tests::{CODECS, RecordPlan};
use odradek_harness::tools::DUMP_LOG;
use odradek_harness::{Broker, Flavor, JavaTools};
use rdkafka::consumer::{CommitMode, Consumer};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const RECORDS_PER_CODEC: u32 = 300;
/// Errors that the dump tool prints among the records. It writes other errors to stderr.
const ERRORS: [&str; 4] = ["isvalid: false", "mismatch", "invalid bytes", "corrupt"];

fn files(folder: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|one| one == extension) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

fn dump(tools: &mut JavaTools, files: &[PathBuf], options: &[&str]) -> Result<String> {
    let names: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
    let names = names.join(",");
    let mut args = vec!["--files", &names];
    args.extend(options);
    let run = tools.expect_success(DUMP_LOG, &args, "")?;
    for error in ERRORS {
        let found = run.stdout.lines().find(|line| line.contains(error));
        ensure!(found.is_none(), "{names}: {found:?}");
    }
    // The tool of 4.4.0 expects each segment to start at offset 0, and prints two lines about the first record of
    // others.
    let errors: Vec<&str> = run
        .stderr
        .lines()
        .filter(|line| {
            !line.starts_with("Non-consecutive offsets in") && !line.trim_start().starts_with("-1 is followed by")
        })
        .collect();
    ensure!(errors.is_empty(), "the dump tool reported errors: {errors:?}");
    Ok(run.stdout)
}

/// The number after `name` in a line of the dump.
fn number(line: &str, name: &str) -> Option<i64> {
    let mut words = line.split_whitespace();
    words.find(|word| *word == name)?;
    words.next()?.parse().ok()
}

#[test]
#[ignore = "needs Java: make test-all"]
fn kafkas_dump_tool_reads_every_file() -> Result<()> {
    let mut tools = JavaTools::start()?;
    let mut broker = Broker::start()?;
    let bootstrap = broker.bootstrap();
    let segment_bytes = ("segment.bytes", "1048576");
    native::create_topic(&bootstrap, "dumped", 1, &[segment_bytes])?;
    let mut producers = 0;
    for (seed, codec) in (400..).zip(CODECS) {
        let plan = RecordPlan::new(seed, RECORDS_PER_CODEC);
        let producer = RecordingProducer::new(
            &bootstrap,
            // Small batches, so that the indexes have entries.
            &[("compression.type", codec), ("linger.ms", "5"), ("batch.size", "16384")],
        )?;
        for index in 0..RECORDS_PER_CODEC {
            producer.send("dumped", index, RecordPlan::key(index).as_bytes(), plan.value(index).as_bytes())?;
        }
        producer.flush()?;
        ensure!(
            producer.deliveries().acknowledged.len() == RECORDS_PER_CODEC as usize,
            "{codec}: {:?}",
            producer.deliveries().failed
        );
        producers += 1;
    }
    let consumer = native::consumer(&bootstrap, "dumped", &[])?;
    let mut committed = rdkafka::TopicPartitionList::new();
    committed.add_partition_offset("dumped", 0, rdkafka::Offset::Offset(17))?;
    // The first request for a group creates `__consumer_offsets`, which takes a while.
    let deadline = Instant::now() + Duration::from_secs(30);
    while let Err(error) = consumer.commit(&committed, CommitMode::Sync) {
        ensure!(Instant::now() < deadline, "committing an offset: {error}");
        std::thread::sleep(Duration::from_millis(100));
    }
    broker.terminate()?;

    let folder = broker.partition_dir("dumped", 0);
    let logs = files(&folder, "log")?;
    ensure!(logs.len() >= 3, "{} segments", logs.len());
    let printed = dump(&mut tools, &logs, &["--deep-iteration"])?;
    let records: Vec<i64> = printed
        .lines()
        .filter(|line| line.starts_with("| offset:"))
        .filter_map(|line| number(line, "offset:"))
        .collect();
    let expected: Vec<i64> = (0..i64::from(producers * RECORDS_PER_CODEC)).collect();
    ensure!(
        records == expected,
        "{} records were dumped, {} written, or their offsets have gaps",
        records.len(),
        expected.len()
    );
    for codec in CODECS {
        let word = format!("compresscodec: {codec}");
        ensure!(printed.contains(&word), "no batch with {word}");
    }
    ensure!(
        files(&folder, "index")?.len() == logs.len() && files(&folder, "timeindex")?.len() == logs.len(),
        "an index is missing"
    );
    let printed = dump(&mut tools, &files(&folder, "index")?, &[])?;
    let entries = printed.lines().filter(|line| line.starts_with("offset:")).count();
    ensure!(entries >= logs.len(), "{entries} entries in the offset indexes");
    let printed = dump(&mut tools, &files(&folder, "timeindex")?, &[])?;
    let entries = printed.lines().filter(|line| line.starts_with("timestamp:")).count();
    ensure!(entries >= logs.len(), "{entries} entries in the time indexes");
    let snapshots = files(&folder, "snapshot")?;
    let newest = snapshots.last().context("a clean stop writes a producer snapshot")?;
    let printed = dump(&mut tools, std::slice::from_ref(newest), &[])?;
    // A producer has an entry for each of its last five batches. Kafka keeps the last entry.
    let entries = printed.lines().filter_map(|line| number(line, "producerId:").zip(number(line, "lastSequence:")));
    let last_sequences: Vec<i64> = entries.collect::<BTreeMap<_, _>>().into_values().collect();
    ensure!(last_sequences == vec![i64::from(RECORDS_PER_CODEC) - 1; producers as usize], "{printed}");

    dump_consumer_offsets(&mut tools, &broker)
}

/// Checks `__consumer_offsets` with the tool's decoder for its keys and values.
fn dump_consumer_offsets(tools: &mut JavaTools, broker: &Broker) -> Result<()> {
    let mut found = 0;
    for partition in 0..50 {
        let folder = broker.partition_dir("__consumer_offsets", partition);
        let logs = files(&folder, "log")?;
        let printed = dump(tools, &logs, &["--deep-iteration", "--offsets-decoder"])?;
        found += printed
            .lines()
            .filter(|line| line.contains("\"topic\":\"dumped\"") && line.contains("\"offset\":17"))
            .count();
        if broker.flavor() == Flavor::Odradek && found > 0 {
            break;
        }
    }
    ensure!(found == 1, "the committed offset was found {found} times");
    Ok(())
}
