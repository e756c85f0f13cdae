// SPDX-License-Identifier: Apache-2.0
//! Unchanged clients of Confluent's API, with only a URL and a login. Each one registers two versions of a schema in
//! each of its formats, is refused a third, and reads the records of all others. `odradek` takes part as a client.
//!
//! Serialisers do not connect to brokers, so kcat carries their bytes through the topics. A request to a client's
//! program has `topic`, `format`, and for Protobuf the file `descriptors` in place of generated code. With `schema` and
//! `value`, the response is the bytes of a record or `{"refused": reason}`. With `bytes`, the response is the value.

pub(crate) mod versions;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use odradek_harness::{DevBuilder, DevCluster, Process, RegistryApi, TIMEOUT, checkout, jars};
use serde_json::{Value, json};

use self::versions::{Kind, MONEY_PROTO, Version};
use super::program;

/// The account of `odradek dev`. Its registry asks for a login only if the password is not on the command line.
const USER: &str = "dev";
const PASSWORD: &str = "spool-of-thread";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Client {
    Java,
    Python,
    ConfluentJs,
    KafkaJs,
    FranzGo,
    ConfluentGo,
    Odradek,
}

impl Client {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn knows(self, kind: Kind) -> bool {
        match self {
            Self::Java => kind == Kind::Avro,
            Self::KafkaJs | Self::FranzGo | Self::ConfluentGo => kind != Kind::ProtobufWithImports,
            Self::Python | Self::ConfluentJs | Self::Odradek => true,
        }
    }

    fn reads(self, case: Case) -> bool {
        // KafkaJS omits the message indexes of Confluent's wire format, with any registry.
        self.knows(case.kind)
            && (matches!(self, Self::KafkaJs | Self::Odradek)
                || (case.writer, case.kind) != (Self::KafkaJs, Kind::Protobuf))
    }
}

/// One schema with one value.
#[derive(Clone, Copy, Debug)]
struct Case {
    writer: Client,
    kind: Kind,
    version: Version,
}

impl Case {
    fn topic(self) -> String {
        format!("{:?}-{:?}", self.writer, self.kind)
    }

    fn offset(self) -> i64 {
        self.version as i64
    }

    fn schema(self) -> String {
        self.kind.schema(self.version, &self.writer.name())
    }

    fn value(self) -> Value {
        self.kind.value(self.version, &self.writer.name())
    }
}

struct Exchange {
    cluster: DevCluster,
    api: RegistryApi,
}

impl Exchange {
    fn start() -> Result<Self> {
        let security = ["--security-protocol", "SASL_PLAINTEXT", "--user", USER];
        let cluster = DevBuilder::default().args(security).env("ODRADEK_DEV_PASSWORD", PASSWORD).start()?;
        ensure!(cluster.registry().call("GET /subjects", &Value::Null)?.0 == 401, "the registry needs no login");
        std::fs::write(cluster.folder().join("money.proto"), MONEY_PROTO)?;
        Ok(Self { api: cluster.registry().with_password(USER, PASSWORD), cluster })
    }

    /// Sends requests to a new process, which has no cached schemas.
    fn ask(&self, client: Client, requests: &[Value]) -> Result<Vec<Value>> {
        let sources = checkout().join("tests/clients");
        let mut command;
        match client {
            Client::Java => command = program::java("RegistryClient", self.cluster.folder())?,
            Client::Python => {
                command = Command::new(jars::registry_python()?);
                command.arg(sources.join("python/registry_client.py"));
            }
            Client::ConfluentJs | Client::KafkaJs => {
                command = Command::new("node");
                command.arg(sources.join("node/registry-client.js")).env("NODE_PATH", jars::registry_node_modules()?);
                command.arg(if client == Client::KafkaJs { "kafkajs" } else { "confluent" });
            }
            Client::FranzGo | Client::ConfluentGo => {
                command = Command::new("go");
                command.args(["run", "."]).current_dir(sources.join("go/registry"));
                command.arg(if client == Client::FranzGo { "franz-go" } else { "confluent" });
            }
            Client::Odradek => unreachable!("odradek has commands instead of requests"),
        }
        command.args([&self.api.url(), USER, PASSWORD]);
        program::ask(&client.name(), command, requests)
    }

    /// Runs a program in the cluster's folder, and returns its output.
    fn run(&self, mut command: Command, arguments: &str, input: &[u8]) -> Result<Vec<u8>> {
        let folder = self.cluster.folder();
        let [stdin, stdout, stderr] = ["stdin", "stdout", "stderr"].map(|name| folder.join(name));
        std::fs::write(&stdin, input)?;
        command.args(arguments.split_whitespace()).current_dir(folder);
        command.stdin(File::open(stdin)?).stdout(File::create(&stdout)?).stderr(File::create(&stderr)?);
        let mut process = Process::spawn(arguments, command, &stderr)?;
        ensure!(process.wait(TIMEOUT)?.success(), "{arguments}: {}", process.log_tail());
        Ok(std::fs::read(stdout)?)
    }

    fn odradek(&self, arguments: &str, input: &str) -> Result<String> {
        let mut command = Command::new(odradek_harness::program("odradek", "ODRADEK_BIN")?);
        command.env("ODRADEK_COMMAND_CONFIG", self.cluster.ready["clientProperties"].as_str().context("no file")?);
        command.env("ODRADEK_SCHEMA_REGISTRY_URL", format!("http://{USER}:{PASSWORD}@{}", self.api.address));
        Ok(String::from_utf8(self.run(command, arguments, input.as_bytes())?)?)
    }

    /// Unlike the harness's function, it allows binary output.
    fn kcat(&self, case: Case, arguments: &str, input: &[u8]) -> Result<Vec<u8>> {
        let mut command = Command::new("kcat");
        // Cargo's library path has a librdkafka without SCRAM.
        command.env_remove("LD_LIBRARY_PATH").args(["-b", &self.cluster.bootstrap(), "-t", &case.topic(), "-p0"]);
        command.args([
            "-Xsecurity.protocol=SASL_PLAINTEXT",
            "-Xsasl.mechanism=SCRAM-SHA-512",
            "-Xfetch.wait.max.ms=10",
        ]);
        command.args([format!("-Xsasl.username={USER}"), format!("-Xsasl.password={PASSWORD}")]);
        self.run(command, arguments, input)
    }

    fn request(&self, case: Case) -> Result<Value> {
        let format = case.kind.format();
        let descriptors = (format == "PROTOBUF").then(|| compile(case, self.cluster.folder())).transpose()?;
        Ok(json!({"topic": case.topic(), "format": format, "descriptors": descriptors}))
    }

    fn write_with_odradek(&self, case: Case) -> Result<()> {
        let (topic, format) = (case.topic(), case.kind.format().to_lowercase());
        let (reference, message) = if case.kind == Kind::ProtobufWithImports {
            self.odradek("schema register money.proto money.proto", "")?;
            ("--reference money.proto=money.proto", "--value-message shop.Order")
        } else {
            ("", "")
        };
        std::fs::write(self.cluster.folder().join("order"), case.schema())?;
        let registered = self.odradek(&format!("schema register {topic}-value order --type {format} {reference}"), "");
        if case.version == Version::Incompatible {
            let refusal = registered.err().context("the schema is accepted")?.to_string();
            ensure!(refusal.contains("compatible"), "{refusal}");
            return Ok(());
        }
        registered?;
        self.odradek(&format!("produce {topic} --value-schema latest {message}"), &format!("{}\n", case.value()))
            .map(drop)
    }

    fn write(&self, writer: Client, cases: &[Case]) -> Result<()> {
        for case in cases.iter().filter(|case| case.version == Version::First) {
            self.odradek(&format!("topic create {} --partitions 1", case.topic()), "")?;
        }
        if writer == Client::Odradek {
            return cases.iter().try_for_each(|case| self.write_with_odradek(*case).context(format!("{case:?}")));
        }
        let mut requests = Vec::new();
        for case in cases {
            let mut request = self.request(*case)?;
            (request["schema"], request["value"]) = (case.schema().into(), case.value());
            requests.push(request);
        }
        for (case, response) in cases.iter().zip(self.ask(writer, &requests)?) {
            let context = format!("{case:?}: {response}");
            if case.version == Version::Incompatible {
                let reason = response["refused"].as_str().unwrap_or_default();
                ensure!(reason.contains("409") && reason.contains("incompatible"), context);
            } else {
                let bytes: Vec<u8> = serde_json::from_value(response).context(context)?;
                // A file that is named becomes one record.
                self.kcat(*case, "-P stdin", &bytes)?;
            }
        }
        Ok(())
    }

    fn read(&self, reader: Client, records: &[&(Case, Vec<u8>)]) -> Result<Vec<Value>> {
        if reader == Client::Odradek {
            let consume = |case: Case| {
                let line = self.odradek(&format!("consume {} --from {} -n 1", case.topic(), case.offset()), "")?;
                line.parse().context(line)
            };
            return records.iter().map(|(case, _)| consume(*case)).collect();
        }
        let mut requests = Vec::new();
        for (case, bytes) in records {
            let mut request = self.request(*case)?;
            request["bytes"] = json!(bytes);
            requests.push(request);
        }
        self.ask(reader, &requests)
    }
}

/// The file with the descriptors of a case, which `protoc` writes at the first call.
fn compile(case: Case, folder: &Path) -> Result<PathBuf> {
    let owner = if case.version == Version::Second { case.writer.name() } else { String::new() };
    let descriptors = folder.join(format!("{:?}-{:?}-{owner}.pb", case.kind, case.version));
    if !descriptors.exists() {
        std::fs::write(folder.join("order.proto"), case.schema())?;
        let mut protoc = Command::new(jars::registry_python()?);
        protoc.args(["-m", "grpc_tools.protoc", "-I.", "--include_imports", "order.proto", "-o"]);
        protoc.arg(&descriptors).current_dir(folder);
        program::run("protoc", protoc)?;
    }
    Ok(descriptors)
}

fn exchange_records(clients: &[Client]) -> Result<()> {
    let exchange = Exchange::start()?;
    let mut written = Vec::new();
    for &writer in clients {
        let versions = [Version::First, Version::Second, Version::Incompatible];
        let kinds = Kind::ALL.into_iter().filter(|kind| writer.knows(*kind));
        let cases: Vec<Case> = kinds.flat_map(|kind| versions.map(|version| Case { writer, kind, version })).collect();
        exchange.write(writer, &cases)?;
        written.extend(cases.into_iter().filter(|case| case.version != Version::Incompatible));
    }
    let fetch = |case: Case| Ok((case, exchange.kcat(case, &format!("-C -o {} -c 1 -f %s", case.offset()), &[])?));
    let records = written.into_iter().map(fetch).collect::<Result<Vec<_>>>()?;
    for &reader in clients {
        let readable: Vec<_> = records.iter().filter(|(case, _)| reader.reads(*case)).collect();
        for ((case, _), value) in readable.iter().zip(exchange.read(reader, &readable)?) {
            ensure!(value == case.value(), "{reader:?} reads {value} for {case:?}");
        }
    }
    for (case, bytes) in &records {
        let versions = exchange.api.get(&format!("/subjects/{}-value/versions", case.topic()))?;
        ensure!(versions == json!([1, 2]), "{case:?}: the subject has the versions {versions}");
        // Between subjects the canonical text decides about ids, also for a descriptor. That has full names of messages,
        // where the text that `odradek` sends has relative ones.
        let spelling =
            |case: &Case| (case.schema(), case.kind == Kind::ProtobufWithImports && case.writer == Client::Odradek);
        for (other, other_bytes) in &records {
            let have_same_id = bytes[..5] == other_bytes[..5];
            ensure!(have_same_id == (spelling(case) == spelling(other)), "the ids of {case:?} and {other:?}");
        }
    }
    Ok(())
}

#[test]
#[ignore = "needs Java, Python and kcat: make test-all"]
fn java_python_and_odradek_read_each_other() -> Result<()> {
    exchange_records(&[Client::Java, Client::Python, Client::Odradek])
}

/// Without Go, `tools/checks/run` skips the tests whose names contain `franz_go`.
#[test]
#[ignore = "needs Node.js and Go: make check-registry"]
fn six_clients_from_java_to_franz_go_read_each_other() -> Result<()> {
    use Client::{ConfluentGo, ConfluentJs, FranzGo, Java, KafkaJs, Odradek, Python};
    exchange_records(&[Odradek, Java, Python, ConfluentJs, KafkaJs, FranzGo, ConfluentGo])
}
