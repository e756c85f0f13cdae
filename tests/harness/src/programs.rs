// SPDX-License-Identifier: Apache-2.0
//! Java programs as processes of their own, so that they can be killed: those of Apache Kafka, and our applications on
//! frameworks. [`crate::JavaTools`] starts others faster.

use crate::jars::{
    apache_kafka_classpath, compile_classes, flink_classpath, java, spring_classpath, streams_classpath,
};
use crate::process::{Process, launched_by};
use anyhow::Result;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Starts a program in the jars of Kafka's broker and tools. Its output goes to `log`.
///
/// # Errors
/// The jars are missing; with the command that installs them.
pub fn start_tool(main_class: &str, arguments: &[&str], log: &Path) -> Result<Process> {
    start(&apache_kafka_classpath()?, main_class, arguments, log)
}

/// Starts a program in the jars of Kafka Streams and its tests. Its output goes to `log`.
///
/// # Errors
/// The jars are missing; with the command that installs them.
pub fn start_streams(main_class: &str, arguments: &[&str], log: &Path) -> Result<Process> {
    start(&streams_classpath()?, main_class, arguments, log)
}

/// Starts `tests/clients/java/FlinkCopy.java`. Its output goes to `log`.
///
/// # Errors
/// The jars are missing; with the command that installs them.
pub fn start_flink(arguments: &[&str], log: &Path) -> Result<Process> {
    start_compiled(flink_classpath()?, &["FlinkCopy"], arguments, log)
}

/// Starts `tests/clients/java/FlinkSavepoint.java`. Its output goes to `log`.
///
/// # Errors
/// The jars are missing; with the command that installs them.
pub fn start_flink_with_savepoint(arguments: &[&str], log: &Path) -> Result<Process> {
    start_compiled(flink_classpath()?, &["FlinkSavepoint", "FlinkCopy"], arguments, log)
}

/// Starts `tests/clients/java/SpringCopy.java`. Its output goes to `log`.
///
/// # Errors
/// The jars are missing; with the command that installs them.
pub fn start_spring(arguments: &[&str], log: &Path) -> Result<Process> {
    start_compiled(spring_classpath()?, &["SpringCopy"], arguments, log)
}

/// Writes an executable script like those of Kafka's `bin` folder, for a tool of Apache Kafka.
///
/// # Errors
/// The jars are missing; with the command that installs them.
pub fn write_tool_script(path: &Path, main_class: &str) -> Result<()> {
    write_script(path, &command(&apache_kafka_classpath()?, main_class, &[])?)
}

/// Writes an executable script that runs `command` with the script's arguments.
pub fn write_script(path: &Path, command: &Command) -> Result<()> {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<String> = words.map(|word| format!("'{}'", word.to_string_lossy().replace('\'', r"'\''"))).collect();
    std::fs::write(path, format!("#!/bin/sh\nexec {} \"$@\"\n", words.join(" ")))?;
    Ok(std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755))?)
}

/// Compiles the classes into a folder beside the log, and starts the first one.
fn start_compiled(mut jars: Vec<PathBuf>, classes: &[&str], arguments: &[&str], log: &Path) -> Result<Process> {
    let folder = log.with_extension("classes");
    compile_classes(&jars, classes, &folder)?;
    jars.insert(0, folder);
    start(&jars, classes[0], arguments, log)
}

fn start(jars: &[PathBuf], main_class: &str, arguments: &[&str], log: &Path) -> Result<Process> {
    Process::start(main_class, command(jars, main_class, arguments)?, log)
}

/// The command of a program that runs for a few minutes at most.
pub fn command(jars: &[PathBuf], main_class: &str, arguments: &[&str]) -> Result<Command> {
    let mut command = java(jars)?;
    // Faster for short runs: no optimising compiler, no parallel collector.
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx256m", main_class]).args(arguments);
    // The process ends with this one, also when this one is killed.
    Ok(launched_by(&["setpriv", "--pdeathsig", "KILL"].map(Into::into), command))
}
