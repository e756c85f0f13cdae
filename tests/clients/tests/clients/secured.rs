// SPDX-License-Identifier: Apache-2.0
//! Clients with TLS and SASL: the Java client, and the librdkafka of kcat. `odradek dev` makes the certificates, the
//! user and the configuration of the clients.

use anyhow::{Context, Result, ensure};
use odradek_harness::kcat::kcat;
use odradek_harness::tools::{CONSOLE_CONSUMER, CONSOLE_PRODUCER};
use odradek_harness::{Broker, Flavor, JavaTools, StartOptions, openssl};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

pub(crate) struct SecuredBroker {
    broker: Broker,
    pub(crate) properties: PathBuf,
    /// `name=value` for kcat.
    kcat_options: Vec<String>,
}

impl SecuredBroker {
    pub(crate) fn start(arguments: &[&str]) -> Result<Self> {
        let security = arguments.iter().map(|&argument| argument.to_owned()).collect();
        let broker = Broker::start_with(Flavor::Odradek, StartOptions { security, ..StartOptions::default() })?;
        let properties = broker.client_properties();
        let text = std::fs::read_to_string(&properties)?;
        let mut kcat_options = Vec::new();
        for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
            let quoted = |name: &str| value.split_once(&format!("{name}=\""))?.1.split('"').next();
            let mut add = |name: &str, value: &str| kcat_options.push(format!("{name}={value}"));
            match name {
                "security.protocol" | "sasl.mechanism" => add(name, value),
                "ssl.truststore.location" => add("ssl.ca.location", value),
                "ssl.keystore.location" => {
                    add("ssl.certificate.location", value);
                    add("ssl.key.location", value);
                }
                "sasl.jaas.config" => {
                    add("sasl.username", quoted("username").context("a user")?);
                    add("sasl.password", quoted("password").context("a password")?);
                }
                _ => {}
            }
        }
        Ok(Self { broker, properties, kcat_options })
    }

    fn kcat(&self, arguments: &[&str]) -> Result<String> {
        let folder = tempfile::tempdir()?;
        let bootstrap = self.broker.bootstrap();
        let options = self.kcat_options.iter().flat_map(|option| ["-X", option]);
        let all: Vec<&str> = ["-b", &bootstrap].into_iter().chain(options).chain(arguments.iter().copied()).collect();
        kcat(&all, &folder.path().join("out"))
    }

    fn kcat_writes(&self, topic: &str, line: &str) -> Result<()> {
        let folder = tempfile::tempdir()?;
        let input = folder.path().join("records");
        std::fs::write(&input, line)?;
        self.kcat(&["-P", "-t", topic, "-l", &input.to_string_lossy()]).map(drop)
    }

    fn kcat_reads(&self, topic: &str) -> Result<String> {
        self.kcat(&["-C", "-t", topic, "-e", "-q"])
    }

    fn java(&self, tools: &mut JavaTools, class: &str, arguments: &[&str], input: &str) -> Result<String> {
        let (bootstrap, properties) = (self.broker.bootstrap(), self.properties.to_string_lossy().into_owned());
        let common = ["--bootstrap-server", &bootstrap, "--command-config", &properties];
        Ok(tools.expect_success(class, &[&common, arguments].concat(), input)?.stdout)
    }

    fn java_writes(&self, tools: &mut JavaTools, topic: &str, line: &str) -> Result<()> {
        self.java(tools, CONSOLE_PRODUCER, &["--topic", topic], line).map(drop)
    }

    fn java_reads(&self, tools: &mut JavaTools, topic: &str, count: usize) -> Result<String> {
        let count = count.to_string();
        let arguments = ["--topic", topic, "--from-beginning", "--max-messages", &count, "--timeout-ms", "60000"];
        self.java(tools, CONSOLE_CONSUMER, &arguments, "")
    }

    fn check_both_clients(&self, tools: &mut JavaTools) -> Result<()> {
        self.java_writes(tools, "secured", "from java\n")?;
        self.kcat_writes("secured", "from kcat\n")?;
        // Both read what both have written.
        let expected = "from java\nfrom kcat\n";
        let read = self.java_reads(tools, "secured", 2)?;
        ensure!(read == expected, "Java read {read:?}");
        let read = self.kcat_reads("secured")?;
        ensure!(read == expected, "kcat read {read:?}");
        Ok(())
    }
}

#[test]
#[ignore = "needs Java and kcat: make test-all"]
fn clients_connect_with_tls_and_mutual_tls() -> Result<()> {
    let mut tools = JavaTools::start()?;
    SecuredBroker::start(&["--security-protocol", "SSL"])?.check_both_clients(&mut tools)?;

    let mut mutual = SecuredBroker::start(&["--security-protocol", "SSL", "--client-certificate"])?;
    mutual.check_both_clients(&mut tools)?;
    mutual.kcat_options.retain(|option| !option.starts_with("ssl.certificate") && !option.starts_with("ssl.key"));
    ensure!(mutual.kcat(&["-L", "-m", "5"]).is_err(), "a client without a certificate was accepted");
    Ok(())
}

/// Replaces the certificate and the key of a broker by new ones for the subject `renewed` and a number.
pub(crate) fn renew_certificate(folder: &Path, number: u32) -> Result<()> {
    std::fs::write(folder.join("san"), "subjectAltName=IP:127.0.0.1")?;
    let subject = format!("/CN=renewed {number}");
    let request = ["req", "-newkey", "rsa:2048", "-nodes", "-keyout", "new.key", "-out", "new.csr", "-subj", &subject];
    openssl(&request, folder)?;
    let sign = ["x509", "-req", "-in", "new.csr", "-CA", "ca.crt", "-CAkey", "ca.key", "-extfile", "san", "-days", "9"];
    openssl(&[&sign[..], &["-out", "new.crt"]].concat(), folder)?;
    std::fs::rename(folder.join("new.key"), folder.join("broker.key"))?;
    std::fs::rename(folder.join("new.crt"), folder.join("broker.crt"))?;
    Ok(())
}

#[test]
#[ignore = "needs kcat and OpenSSL: make test-all"]
fn a_certificate_is_replaced_without_an_error_of_a_client() -> Result<()> {
    let secured = SecuredBroker::start(&["--security-protocol", "SSL"])?;
    let folder = secured.properties.parent().context("a folder")?.to_owned();
    secured.kcat_writes("renewed", "0\n")?;
    let presented = || {
        let command = format!("openssl s_client -connect {} </dev/null", secured.broker.bootstrap());
        let output = Command::new("sh").args(["-c", &command]).output()?;
        Ok::<_, anyhow::Error>(String::from_utf8_lossy(&output.stdout).into_owned())
    };
    let mut written = 1;
    for renewal in 1..=3 {
        renew_certificate(&folder, renewal)?;
        let deadline = Instant::now() + Duration::from_mins(1);
        // New connections all the time, before and after the change.
        while !presented()?.contains(&format!("renewed {renewal}")) {
            ensure!(Instant::now() < deadline, "renewal {renewal} has no effect: {}", secured.broker.log());
            secured.kcat_writes("renewed", &format!("{written}\n"))?;
            written += 1;
        }
    }
    secured.kcat_writes("renewed", &format!("{written}\n"))?;
    let expected = (0..=written).map(|number| number.to_string()).collect::<Vec<_>>().join("\n") + "\n";
    ensure!(secured.kcat_reads("renewed")? == expected);
    Ok(())
}

#[test]
#[ignore = "needs Java and kcat: make test-all"]
fn clients_authenticate_themselves_by_scram_and_plain() -> Result<()> {
    let mut tools = JavaTools::start()?;
    for (protocol, mechanism) in
        [("SASL_SSL", "SCRAM-SHA-512"), ("SASL_SSL", "PLAIN"), ("SASL_PLAINTEXT", "SCRAM-SHA-256")]
    {
        let arguments = ["--security-protocol", protocol, "--sasl-mechanism", mechanism, "--user", "alice:pass word"];
        let mut secured = SecuredBroker::start(&arguments).with_context(|| format!("{protocol} {mechanism}"))?;
        if mechanism != "PLAIN" {
            // The librdkafka of this kcat sends a wrong nonce, which Kafka 4 refuses too (librdkafka#4895).
            secured.java_writes(&mut tools, "secured", "from java\n")?;
            ensure!(secured.java_reads(&mut tools, "secured", 1)? == "from java\n", "{protocol} {mechanism}");
            continue;
        }
        secured.check_both_clients(&mut tools).with_context(|| format!("{protocol} {mechanism}"))?;
        for option in &mut secured.kcat_options {
            if option.starts_with("sasl.password=") {
                option.push('x');
            }
        }
        ensure!(secured.kcat(&["-L", "-m", "5"]).is_err(), "{mechanism}: a wrong password was accepted");
    }
    Ok(())
}

#[test]
#[ignore = "needs Java: make test-all"]
fn clients_authenticate_themselves_again_on_the_same_connection() -> Result<()> {
    let mut tools = JavaTools::start()?;
    let arguments = ["--security-protocol", "SASL_SSL", "--set", "connections.max.reauth.ms=3000"];
    let secured = SecuredBroker::start(&arguments)?;
    let (bootstrap, properties) = (secured.broker.bootstrap(), secured.properties.to_string_lossy().into_owned());
    // 100 records a second for ten seconds.
    let run = tools.expect_success(
        "org.apache.kafka.tools.ProducerPerformance",
        &[
            "--topic",
            "again",
            "--num-records",
            "1000",
            "--record-size",
            "100",
            "--throughput",
            "100",
            "--bootstrap-server",
            &bootstrap,
            "--command-config",
            &properties,
        ],
        "",
    )?;
    // The first request for metadata may warn that the topic is missing.
    let has_failed = ["disconnected", "uthentication", "ERROR"].iter().any(|word| run.stderr.contains(word));
    ensure!(!has_failed, "{}", run.stderr);
    let read = secured.java_reads(&mut tools, "again", 1000)?;
    ensure!(read.lines().count() == 1000, "{} records", read.lines().count());
    Ok(())
}
