// SPDX-License-Identifier: Apache-2.0
//! Measures the restore of many slow partitions with a week of backups, where the number of objects matters instead of their size.

use super::TieredPlan;
use super::restore::{BROKERS, Content, destroy, restore_cluster};
use super::servers::{ALL_TOPICS, BACKUP_TIMEOUT, Route, SNAPSHOT_INTERVAL, Servers};
use crate::figures::{Goal, Measure};
use crate::raw::topic::Topic;
use crate::{machine, say};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::backups::wait_until_backed_up;
use odradek_harness::{ClusterOptions, StoreServer, program};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::time::Instant;

/// A week has this number of intervals of five minutes. Each partition gets one record in each.
const INTERVALS: i64 = 2_016;
const VALUE_BYTES: usize = 100;
const PARTITIONS_PER_TOPIC: i32 = 10;
/// MinIO waits for the disk in each upload, so several have to overlap.
const PARALLEL_UPLOADS: usize = 16;

pub(super) fn measure(plan: TieredPlan) -> Result<(Vec<String>, Vec<Measure>)> {
    let topics = if plan.quick { 2 } else { 100 };
    let content = Content {
        partitions_per_topic: PARTITIONS_PER_TOPIC,
        value_bytes: VALUE_BYTES,
        ends: (0..topics).map(|number| (format!("slow{number}"), INTERVALS)).collect(),
    };
    let (objects, runs) =
        Servers::run(BROKERS.len(), Route::Direct, &[ALL_TOPICS, (SNAPSHOT_INTERVAL, "4000")], |servers| {
            for (name, _) in &content.ends {
                Topic::create(&servers.brokers, name.clone(), PARTITIONS_PER_TOPIC, &[])?;
            }
            wait_until_backed_up(&servers.brokers, BACKUP_TIMEOUT)?;
            destroy(&mut servers.brokers)?;
            let objects = write_week(&servers.store)?;
            let runs = (0..plan.runs).map(|number| restore_cluster(servers, &content, Route::Direct, number));
            Ok((objects, runs.collect::<Result<Vec<_>>>()?))
        })?;
    let settings = format!(
        "three brokers with empty volumes restore {objects} objects within one bucket of MinIO; each partition has three replicas, \
         and one record of {VALUE_BYTES} bytes for each of {INTERVALS} intervals of five minutes; brokers created the empty topics \
         and a snapshot, but did not upload the week: `odradek-backup-week` built and merged the objects with the brokers' code and \
         default settings on a simulated clock, copied the chains of the first topic to the others, and put their heads into the \
         snapshot; the bucket lacks the history, which is the older snapshots and the objects that merges have replaced, and which \
         this restore would not read; the times begin with the start of the processes; brokers and MinIO share the processors and \
         the disk"
    );
    let partitions = topics * PARTITIONS_PER_TOPIC;
    let measure =
        |name: &str| Measure::new(format!("restore of {partitions} slow partitions after a week: {name}"), "s");
    let measures = vec![
        measure("objects checked and copied").of(&runs, &[], |run| run.copied_seconds),
        measure("first record at a client")
            .of(&runs, &[], |run| run.first_record_seconds)
            .with_goal(Goal::EveryAtMost(300.0)),
        measure("all partitions served").of(&runs, &[], |run| run.all_partitions_seconds),
        measure("CPU of the brokers").of(&runs, &[], |run| run.cpu_seconds),
    ];
    Ok((vec![settings], measures))
}

/// Adds a week of objects to the newest snapshot of the lost cluster, and returns their number.
fn write_week(store: &StoreServer) -> Result<usize> {
    let (prefix, begun) = (ClusterOptions::default().cluster_id, Instant::now());
    let newest = store.list(StoreServer::BUCKET)?.into_keys().rfind(|key| key.contains("/snapshots/"));
    let snapshot = store.get(StoreServer::BUCKET, &newest.context("the bucket has no snapshot")?)?;
    let mut command = Command::new(program("odradek-backup-week", "ODRADEK_BACKUP_WEEK_BIN")?);
    command.args([INTERVALS.to_string(), VALUE_BYTES.to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = command.spawn().context("starting odradek-backup-week")?;
    // The program reads all its input before it prints anything.
    writer.stdin.take().context("the standard input is no pipe")?.write_all(&snapshot)?;
    let output = Mutex::new(BufReader::new(writer.stdout.take().context("the standard output is no pipe")?));
    let next_object = || read_object(&mut *output.lock());
    let upload = || -> Result<usize> {
        let mut count = 0;
        while let Some((key, object)) = next_object()? {
            store.put(StoreServer::BUCKET, &format!("{prefix}/{key}"), &object)?;
            count += usize::from(!key.starts_with("snapshots/"));
        }
        Ok(count)
    };
    let objects: Result<usize> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..PARALLEL_UPLOADS).map(|_| scope.spawn(upload)).collect();
        threads.into_iter().map(machine::join).sum()
    });
    // After a failed upload, the closed pipe ends the program.
    drop(output);
    let (status, objects) = (writer.wait()?, objects?);
    ensure!(status.success(), "odradek-backup-week has failed with {status}");
    say(&format!("{objects} objects were written in {:.0} s", begun.elapsed().as_secs_f64()));
    Ok(objects)
}

/// Reads a line `KEY SIZE` and the bytes after it. Returns `None` at the end of the output.
fn read_object(output: &mut impl BufRead) -> Result<Option<(String, Vec<u8>)>> {
    let mut line = String::new();
    if output.read_line(&mut line)? == 0 {
        return Ok(None);
    }
    let (key, size) = line.trim_end().split_once(' ').with_context(|| format!("unexpected output {line:?}"))?;
    let mut object = vec![0; size.parse()?];
    output.read_exact(&mut object)?;
    Ok(Some((key.to_owned(), object)))
}
