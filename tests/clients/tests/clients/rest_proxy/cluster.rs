// SPDX-License-Identifier: Apache-2.0
//! The clusters behind the proxies of these tests, and what librdkafka reads from them.

use std::io::{Seek as _, Write as _};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::tokens::{SigningKey, TokenProvider};
use odradek_harness::{BrokerBuilder, Process, ProxyProcess, TIMEOUT, eventually, ports, program};
use rdkafka::consumer::Consumer as _;
use rdkafka::error::KafkaError;
use rdkafka::message::OwnedMessage;
use rdkafka::{Offset, TopicPartitionList};
use serde_json::json;

/// The password of each user of a [`SecuredCluster`].
pub(super) const PASSWORD: &str = "a-long-password";

/// All committed records of a partition.
pub(crate) fn read_partition(bootstrap: &str, topic: &str, partition: i32) -> Result<Vec<OwnedMessage>> {
    let settings = [("enable.partition.eof", "true"), ("fetch.wait.max.ms", "10")];
    let consumer = native::consumer(bootstrap, "read-partition", &settings)?;
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_offset(topic, partition, Offset::Beginning)?;
    consumer.assign(&assignment)?;
    let mut records = Vec::new();
    loop {
        match consumer.poll(TIMEOUT).context("the end of the partition was not reached")? {
            Err(KafkaError::PartitionEOF(_)) => return Ok(records),
            record => records.push(record?.detach()),
        }
    }
}

/// Runs a command such as `topic create orders` with this standard input, and returns its output.
pub(crate) fn odradek(bootstrap: &str, words: &str, input: &str) -> Result<String> {
    let mut file = tempfile::tempfile()?;
    file.write_all(input.as_bytes())?;
    file.rewind()?;
    let mut command = Command::new(program("odradek", "ODRADEK_BIN")?);
    let output = command.args(words.split(' ')).env("ODRADEK_BOOTSTRAP_SERVER", bootstrap).stdin(file).output()?;
    ensure!(output.status.success(), "odradek {words}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// A broker with ACLs.
pub(super) struct SecuredCluster {
    /// The listener without a login, whose clients are super users.
    pub(super) open: String,
    /// The listener with SCRAM-SHA-512 and OAUTHBEARER, without TLS.
    pub(super) secured: String,
    _broker: Process,
    /// Issues tokens, and has the broker's folder.
    pub(super) provider: Arc<TokenProvider>,
}

impl SecuredCluster {
    /// These users have no ACLs; `admin` would be a super user. The user `proxy` may only store consumer instances.
    pub(super) fn start(users: &[&str]) -> Result<Self> {
        let provider = TokenProvider::start(SigningKey::ed25519("only")?)?;
        let [open, secured] = ports::free()?.map(|port| format!("127.0.0.1:{port}"));
        let issuer = &provider.issuer;
        let tokens = json!({"keys": format!("{issuer}/keys"), "issuer": issuer, "audience": ["kafka"]});
        let sasl = json!({"mechanisms": ["SCRAM-SHA-512", "OAUTHBEARER"], "oauthBearer": tokens});
        let broker = BrokerBuilder::new(provider.folder().join("broker"));
        broker.configure(json!({
            "clusterId": "rest-proxy",
            "brokerId": 0,
            "listeners": [{"name": "open", "bind": open}, {"name": "secured", "bind": secured, "sasl": sasl}],
            "config": {
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:ANONYMOUS;User:admin",
                "group.initial.rebalance.delay.ms": "0",
                "log.retention.check.interval.ms": "2000",
                "offsets.topic.num.partitions": "1",
            },
        }))?;
        let cluster = Self { open, secured, _broker: broker.start()?, provider };
        eventually(TIMEOUT, || odradek(&cluster.open, "topic list", ""))?;
        for user in users.iter().chain(&["proxy"]) {
            odradek(&cluster.open, &format!("user create {user}"), PASSWORD)?;
        }
        cluster.allow("proxy", "read,write,create,describe-configs --topic _rest_consumers")?;
        Ok(cluster)
    }

    /// Creates ACLs such as `read,write --topic orders`.
    pub(super) fn allow(&self, user: &str, acl: &str) -> Result<()> {
        odradek(&self.open, &format!("acl create --principal User:{user} --operation {acl}"), "").map(drop)
    }

    /// Writes a file for `--command-config`.
    pub(super) fn properties(&self, user: &str) -> Result<PathBuf> {
        let path = self.provider.folder().join(user).with_extension("properties");
        let settings = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=\
             org.apache.kafka.common.security.scram.ScramLoginModule required username='{user}' password='{PASSWORD}';\n",
            self.secured
        );
        std::fs::write(&path, settings)?;
        Ok(path)
    }

    /// Starts a proxy with a login, the account `proxy`, and these further arguments.
    pub(super) fn start_proxy(&self, arguments: &[&str]) -> Result<ProxyProcess> {
        let config = self.properties("proxy")?.display().to_string();
        ProxyProcess::start(&[&["--login", "--command-config", &config], arguments].concat())
    }
}
