// SPDX-License-Identifier: Apache-2.0
//! A job of Apache Flink with `EXACTLY_ONCE` from source to sink, which fails three times.

use crate::exactly_once::copied_topic::CopiedTopic;
use anyhow::{Result, ensure};
use odradek_harness::{Broker, Flavor, StartOptions, programs};
use std::time::Duration;

const RECORDS: u32 = 20_000;
/// One for each subtask at least.
const PARTITIONS: i32 = 4;
/// Timeout of the job. It takes about 20 s for the records, and up to 10 s for each restart.
const TIMEOUT: Duration = Duration::from_mins(5);
/// Flink asks for one hour, which Apache Kafka refuses by default.
const KAFKAS_MAX_TIMEOUT_MS: &str = "900000";

#[test]
#[ignore = "takes minutes: make check-exactly-once-frameworks"]
fn flink_copies_each_record_once_although_its_job_fails() -> Result<()> {
    let flavor = Flavor::from_environment()?;
    let options = StartOptions { has_small_heap: true, ..StartOptions::default() };
    let broker = Broker::start_with(flavor, options)?;
    let copy = CopiedTopic::create(&broker.bootstrap(), PARTITIONS, 1, RECORDS)?;
    let folder = tempfile::tempdir()?;
    let timeout = if flavor == Flavor::Odradek { "0" } else { KAFKAS_MAX_TIMEOUT_MS };
    let arguments = [&copy.original.bootstrap, copy.original.name, copy.copy.name, timeout];
    let mut job = programs::start_flink(&arguments, &folder.path().join("flink.log"))?;
    let status = job.wait(TIMEOUT)?;
    ensure!(status.success(), "the job exited with {status}: {}", job.log_tail());
    copy.check(|| Ok(()))
}
