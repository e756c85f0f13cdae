// SPDX-License-Identifier: Apache-2.0
//! kcat, a command line client that uses the librdkafka of the system. In Debian 12 that is version 2.0.2 of 2023,
//! which uses older versions of Kafka's APIs than the other clients.

use crate::process::wait_with_deadline;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_mins(3);

/// Runs kcat with `args`, and returns its output, which is first written to the file `stdout`.
///
/// # Errors
/// kcat is missing, fails, or takes longer than three minutes.
pub fn kcat(args: &[&str], stdout: &Path) -> Result<String> {
    let errors = stdout.with_extension("err");
    let mut process = Command::new("kcat")
        .args(args)
        // Cargo's library path has another librdkafka, which kcat would load.
        .env_remove("LD_LIBRARY_PATH")
        .stdin(Stdio::null())
        .stdout(std::fs::File::create(stdout)?)
        .stderr(std::fs::File::create(&errors)?)
        .spawn()
        .context("running kcat (`tools/setup/install clients` installs it)")?;
    let status = wait_with_deadline(&mut process, TIMEOUT, "kcat");
    let errors = std::fs::read_to_string(&errors).unwrap_or_default();
    let status = status.with_context(|| format!("kcat {args:?}; stderr: {errors}"))?;
    ensure!(status.success(), "kcat {args:?} exited with {status}; stderr: {errors}");
    Ok(std::fs::read_to_string(stdout)?)
}

/// Writes records to `topic`, compressed with `codec`. Each line has a key, a tab and a value.
///
/// # Errors
/// kcat fails or takes longer than three minutes.
pub fn produce(bootstrap: &str, topic: &str, codec: &str, lines: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let input = folder.path().join("records");
    std::fs::write(&input, lines)?;
    let input = input.to_str().context("temporary folder's name")?;
    kcat(&["-P", "-b", bootstrap, "-t", topic, "-K", "\t", "-z", codec, "-l", input], &folder.path().join("out"))?;
    Ok(())
}

/// Reads `count` records of `topic` as a member of `group`. Each line has partition, offset, key and value.
///
/// # Errors
/// As [`produce`].
pub fn consume_in_group(bootstrap: &str, topic: &str, group: &str, count: u32) -> Result<String> {
    let folder = tempfile::tempdir()?;
    kcat(
        &[
            "-b",
            bootstrap,
            "-G",
            group,
            "-X",
            "auto.offset.reset=earliest",
            "-q",
            "-c",
            &count.to_string(),
            "-f",
            "%p\\t%o\\t%k\\t%s\\n",
            topic,
        ],
        &folder.path().join("out"),
    )
}

/// The metadata of the cluster, as JSON.
///
/// # Errors
/// As [`produce`].
pub fn list(bootstrap: &str) -> Result<String> {
    let folder = tempfile::tempdir()?;
    kcat(&["-L", "-J", "-b", bootstrap], &folder.path().join("out"))
}
