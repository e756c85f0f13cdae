// SPDX-License-Identifier: Apache-2.0
//! Apache Kafka as combined KRaft nodes (broker and controller): properties, storage format and command line.

use crate::jars::{java, java_at};
use crate::process::openssl;
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The cluster id of all test clusters.
pub(crate) const CLUSTER_ID: &str = "QVY0ZmRzZmRzZmRzZmRzZg";

/// The properties that a combined node needs; everything else has Kafka's default.
pub(crate) fn properties(
    id: i32,
    client: SocketAddr,
    controller: SocketAddr,
    bootstrap_controllers: &str,
    data: &Path,
) -> String {
    format!(
        "process.roles=broker,controller\n\
         node.id={id}\n\
         listeners=PLAINTEXT://{client},CONTROLLER://{controller}\n\
         controller.listener.names=CONTROLLER\n\
         controller.quorum.bootstrap.servers={bootstrap_controllers}\n\
         log.dirs={}\n",
        data.display()
    )
}

/// Further properties of a node for a second listener, where clients authenticate with SCRAM-SHA-256. The last value of
/// a property counts.
pub(crate) fn authenticated_listener(client: SocketAddr, authenticated: SocketAddr, controller: SocketAddr) -> String {
    format!(
        "listeners=PLAINTEXT://{client},SASL_PLAINTEXT://{authenticated},CONTROLLER://{controller}\n\
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256\n\
         listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=\
         org.apache.kafka.common.security.scram.ScramLoginModule required;\n"
    )
}

/// The user of a listener with TLS and SCRAM.
const USER: &str = "client";
const PASSWORD: &str = "client-secret";

/// The storage tool's option that creates the user of [`secured_listener`].
pub(crate) fn add_user() -> [String; 2] {
    ["--add-scram".to_owned(), format!("SCRAM-SHA-512=[name={USER},password={PASSWORD}]")]
}

/// Further properties of a node whose clients connect by TLS and authenticate with SCRAM-SHA-512. Makes the certificate
/// in the folder of `client_properties`, and writes the clients' settings to that file.
pub(crate) fn secured_listener(client: SocketAddr, controller: SocketAddr, client_properties: &Path) -> Result<String> {
    let folder = client_properties.parent().context("a file in a folder")?;
    std::fs::create_dir_all(folder)?;
    let request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "9"];
    let address = format!("subjectAltName=IP:{}", client.ip());
    let subject = ["-subj", "/CN=broker", "-addext", &address];
    openssl(&[&request[..], &subject, &["-out", "broker.crt", "-keyout", "broker.key"]].concat(), folder)?;
    let [certificate, key, both] = ["broker.crt", "broker.key", "broker.pem"].map(|name| folder.join(name));
    std::fs::write(&both, [std::fs::read(key)?, std::fs::read(&certificate)?].concat())?;
    let (certificate, both) = (certificate.display(), both.display());
    let login = format!(
        "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{USER}\" password=\"{PASSWORD}\";"
    );
    let trusted = format!("ssl.truststore.type=PEM\nssl.truststore.location={certificate}\n");
    let settings =
        format!("security.protocol=SASL_SSL\n{trusted}sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config={login}\n");
    std::fs::write(client_properties, settings)?;
    Ok(format!(
        "listeners=SASL_SSL://{client},CONTROLLER://{controller}\n\
         listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT\n\
         inter.broker.listener.name=SASL_SSL\n\
         sasl.mechanism.inter.broker.protocol=SCRAM-SHA-512\n\
         sasl.enabled.mechanisms=SCRAM-SHA-512\n\
         listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={login}\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={both}\n{trusted}"
    ))
}

/// Formats the storage of all nodes at the same time. `options` are those of the tool, e.g. for the initial
/// controllers.
pub(crate) fn format(jars: &[PathBuf], properties: &[PathBuf], options: &[&str]) -> Result<()> {
    let mut running = Vec::new();
    for file in properties {
        let mut command = java(jars)?;
        command.args(["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID]).args(options).arg("-c").arg(file);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        running.push(command.spawn().context("running java (`tools/setup/install clients` installs it)")?);
    }
    for process in running {
        let output = process.wait_with_output()?;
        ensure!(
            output.status.success(),
            "formatting Apache Kafka's storage: {}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}

/// The JVM of a node.
#[derive(Clone, Debug)]
pub struct KafkaJvm {
    /// The path of `java`.
    pub program: PathBuf,
    /// The options for heap and garbage collector, separated by spaces.
    pub options: String,
}

static SELECTED_JVM: Mutex<Option<KafkaJvm>> = Mutex::new(None);

impl KafkaJvm {
    /// The garbage collector of Apache Kafka's start script (`kafka-run-class.sh`).
    pub const COLLECTOR: &str =
        "-XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent";
    /// The heap of that script.
    pub const DEFAULT_HEAP: &str = "-Xms1g -Xmx1g";

    /// Uses this JVM for all nodes that the process starts from now on. For the benchmark; tests share their process.
    pub fn select(self) {
        *SELECTED_JVM.lock() = Some(self);
    }
}

/// The command that runs a node. Without a [selected](KafkaJvm::select) JVM it has the garbage collector of Apache Kafka's
/// start script, and its heap unless `has_small_heap`.
pub(crate) fn command(jars: &[PathBuf], properties: &Path, log_level: &str, has_small_heap: bool) -> Result<Command> {
    let jvm = SELECTED_JVM.lock().clone().unwrap_or_else(|| {
        let heap = if has_small_heap { "-Xms128m -Xmx256m" } else { KafkaJvm::DEFAULT_HEAP };
        KafkaJvm { program: "java".into(), options: format!("{heap} {}", KafkaJvm::COLLECTOR) }
    });
    let mut command = java_at(&jvm.program, jars)?;
    command
        .arg(format!("-Dodradek.log.level={log_level}"))
        .args(jvm.options.split(' '))
        .args(["-server", "-Djava.awt.headless=true", "kafka.Kafka"])
        .arg(properties);
    Ok(command)
}
