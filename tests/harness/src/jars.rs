// SPDX-License-Identifier: Apache-2.0
//! Apache Kafka's jars, which `tools/setup/install clients` installs, and the `java` command that uses them.

use crate::binary::checkout;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The folder that `tools/setup/clients.sh` prints for `option`.
fn folder(option: &str) -> Result<PathBuf> {
    let script = checkout().join("tools/setup/clients.sh");
    let output = Command::new("bash").arg(&script).arg(option).output();
    let output = output.with_context(|| format!("running {}", script.display()))?;
    ensure!(output.status.success(), "{}: {}", script.display(), String::from_utf8_lossy(&output.stderr));
    Ok(PathBuf::from(String::from_utf8(output.stdout)?.trim()))
}

/// All jars in the folder that `tools/setup/clients.sh` prints for `option`.
fn classpath(option: &str) -> Result<Vec<PathBuf>> {
    jars_in(&folder(option)?)
}

/// All jars in a folder, which must have at least one.
pub fn jars_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut jars = Vec::new();
    for entry in std::fs::read_dir(folder).into_iter().flatten() {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "jar") {
            jars.push(path);
        }
    }
    let parts = "clients streams frameworks registry";
    ensure!(!jars.is_empty(), "no jars in {}: run `tools/setup/install {parts}`", folder.display());
    jars.sort();
    Ok(jars)
}

/// All jars of Apache Kafka's broker and tools.
///
/// # Errors
/// The jars are missing; with the command that installs them.
pub fn apache_kafka_classpath() -> Result<Vec<PathBuf>> {
    classpath("--jars")
}

/// The older versions of Kafka's Java client, each with its jars.
///
/// # Errors
/// The jars are missing; with the command that installs them.
pub fn older_client_classpaths() -> Result<Vec<(String, Vec<PathBuf>)>> {
    let folder = folder("--older-clients")?;
    let missing = || format!("{} is missing: run `tools/setup/install older-clients`", folder.display());
    let mut versions = Vec::new();
    for entry in std::fs::read_dir(&folder).with_context(missing)? {
        let entry = entry?;
        versions.push((entry.file_name().to_string_lossy().into_owned(), jars_in(&entry.path())?));
    }
    ensure!(!versions.is_empty(), missing());
    versions.sort();
    Ok(versions)
}

/// The jars of one version of Kafka's Java client from before Kafka 2, with the libraries for its codecs.
pub fn legacy_client_classpath(version: &str) -> Result<Vec<PathBuf>> {
    let folder = folder("--legacy-clients")?.join(version);
    ensure!(folder.is_dir(), "{} is missing: run `tools/setup/install older-clients`", folder.display());
    jars_in(&folder)
}

/// The Python that has the package kafka-python.
pub fn older_python() -> Result<PathBuf> {
    let python = folder("--older-python")?;
    ensure!(python.is_file(), "{} is missing: run `tools/setup/install older-clients`", python.display());
    Ok(python)
}

/// The folder `node_modules` with `kafka-node` and NestJS.
pub fn older_node_modules() -> Result<PathBuf> {
    let modules = folder("--older-node")?;
    ensure!(modules.is_dir(), "{} is missing: run `tools/setup/install older-clients`", modules.display());
    Ok(modules)
}

/// All jars of Kafka Connect's worker, its file connectors and MirrorMaker 2.
pub fn connect_classpath() -> Result<Vec<PathBuf>> {
    classpath("--connect-jars")
}

/// All jars of Kafka Streams, with its examples and test programs.
pub fn streams_classpath() -> Result<Vec<PathBuf>> {
    classpath("--streams-jars")
}

/// All jars of Apache Flink with its Kafka connector.
pub(crate) fn flink_classpath() -> Result<Vec<PathBuf>> {
    classpath("--flink-jars")
}

/// All jars of Spring Boot with spring-kafka.
pub(crate) fn spring_classpath() -> Result<Vec<PathBuf>> {
    classpath("--spring-jars")
}

/// The folder with a folder for each of Kafka Connect's plugins for databases.
pub fn connect_plugins() -> Result<PathBuf> {
    let plugins = folder("--connect-plugins")?;
    ensure!(plugins.is_dir(), "{} is missing: run `tools/setup/install databases`", plugins.display());
    Ok(plugins)
}

/// The jar with Apache Kafka's plugin `LocalTieredStorage`, which copies segments to a directory.
pub fn tiered_storage_plugin() -> Result<PathBuf> {
    let jar = folder("--tiered-plugin")?;
    ensure!(jar.is_file(), "{} is missing: run `tools/setup/install bench`", jar.display());
    Ok(jar)
}

/// The folder of PostgreSQL's server programs.
pub fn postgres_programs() -> Result<PathBuf> {
    let programs = folder("--postgres")?;
    ensure!(
        programs.join("initdb").is_file(),
        "no initdb in {}: run `tools/setup/install databases`",
        programs.display()
    );
    Ok(programs)
}

/// The Python that has the package confluent-kafka.
pub fn python() -> Result<PathBuf> {
    let python = folder("--python")?;
    ensure!(python.is_file(), "{} is missing: run `tools/setup/install clients`", python.display());
    Ok(python)
}

/// The jars with Confluent's client of the schema registry and with Avro, in packages that Flink has renamed.
pub fn registry_classpath() -> Result<Vec<PathBuf>> {
    classpath("--registry-jars")
}

/// The Python that has Confluent's serialisers, and the reference libraries of the schema registry's formats.
pub fn registry_python() -> Result<PathBuf> {
    let python = folder("--registry-python")?;
    ensure!(python.is_file(), "{} is missing: run `tools/setup/install registry`", python.display());
    Ok(python)
}

/// The Python that has the clients of the REST proxy, and schemathesis.
pub fn rest_proxy_python() -> Result<PathBuf> {
    let python = folder("--rest-proxy-python")?;
    ensure!(python.is_file(), "{} is missing: run `tools/setup/install rest-proxy`", python.display());
    Ok(python)
}

/// The Python that has pyiceberg and DuckDB. The program `duckdb` is in the same directory.
pub fn tables_python() -> Result<PathBuf> {
    let python = folder("--tables-python")?;
    ensure!(python.is_file(), "{} is missing: run `tools/setup/install tables`", python.display());
    Ok(python)
}

/// The folder with the jars of `spark`, `iceberg-catalog` or `avro-converter`.
pub fn table_program(name: &str) -> Result<PathBuf> {
    let jars = folder("--table-jars")?.join(name);
    ensure!(jars.is_dir(), "{} is missing: run `tools/setup/install table-programs`", jars.display());
    Ok(jars)
}

/// The folder `node_modules` with the clients of the schema registry.
pub fn registry_node_modules() -> Result<PathBuf> {
    let modules = folder("--registry-node")?;
    ensure!(modules.is_dir(), "{} is missing: run `tools/setup/install registry-node`", modules.display());
    Ok(modules)
}

/// `java` with `jars` as its class path and quiet logs.
pub fn java(jars: &[PathBuf]) -> Result<Command> {
    java_at(Path::new("java"), jars)
}

/// As [`java`], with the `program` of a particular JDK.
pub(crate) fn java_at(program: &Path, jars: &[PathBuf]) -> Result<Command> {
    let mut command = Command::new(program);
    let configuration = checkout().join("tools/setup/jars/log4j2.xml");
    command.arg(format!("-Dlog4j2.configurationFile={}", configuration.display()));
    // Flink's jars have no log4j.
    command.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
    // Without these, the JVM warns on standard error about the native code of Kafka's codecs and about libraries
    // that use `sun.misc.Unsafe`.
    command.args(["--enable-native-access=ALL-UNNAMED", "--sun-misc-unsafe-memory-access=allow"]);
    command.arg("-cp").arg(std::env::join_paths(jars)?);
    Ok(command)
}

/// Compiles `tests/clients/java/<name>.java` for each name into a folder.
pub fn compile_classes(jars: &[PathBuf], names: &[&str], folder: &Path) -> Result<()> {
    let output = Command::new("javac")
        .args(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-nowarn", "-proc:none", "-d"])
        .arg(folder)
        .arg("-cp")
        .arg(std::env::join_paths(jars)?)
        .args(names.iter().map(|name| checkout().join(format!("tests/clients/java/{name}.java"))))
        .output()
        .context("running javac (`tools/setup/install clients` checks the JDK)")?;
    ensure!(output.status.success(), "javac: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
