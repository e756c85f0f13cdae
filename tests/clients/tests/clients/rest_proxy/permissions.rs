// SPDX-License-Identifier: Apache-2.0
//! The proxy allows an account exactly what the brokers allow `kcat` with the same account.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use odradek_client_tests::native;
use odradek_harness::{ProxyApi, kcat};
use serde_json::{Value, json};

use super::cluster::{PASSWORD, SecuredCluster, odradek};

const USERS: [&str; 2] = ["alice", "bob"];

/// Only the proxy's own account may use the last one.
const TOPICS: [&str; 5] = ["shop-orders", "shop-audit", "inbox", "listed", "internal"];

const ACLS: [(&str, &str); 12] = [
    ("alice", "read,write --topic shop- --prefixed"),
    ("alice", "write --topic shop-audit --deny"),
    ("alice", "write --topic inbox"),
    ("alice", "write,create --topic new- --prefixed"),
    ("alice", "read --group alice- --prefixed"),
    ("bob", "read --topic inbox"),
    ("bob", "write --topic shop-audit"),
    ("bob", "describe --topic listed"),
    ("bob", "write --topic new- --prefixed"),
    ("bob", "read --group bob- --prefixed"),
    ("proxy", "all --topic internal"),
    ("proxy", "all --group *"),
];

struct Account<'a> {
    cluster: &'a SecuredCluster,
    user: &'static str,
    api: ProxyApi,
}

impl Account<'_> {
    /// The output, or `None` if the broker has denied access.
    fn kcat(&self, words: &str) -> Result<Option<String>> {
        let (address, user) = (&self.cluster.secured, self.user);
        let arguments = format!(
            "-b {address} -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-512 -X sasl.username={user} \
             -X sasl.password={PASSWORD} -m 60 {words}"
        );
        match kcat::kcat(&arguments.split(' ').collect::<Vec<_>>(), &self.cluster.provider.folder().join(user)) {
            Ok(output) => Ok(Some(output).filter(|output| !output.contains("authorization failed"))),
            Err(error) if error.to_string().contains("authorization failed") => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Whether the proxy allows a request. Any other failure than 403 is an error.
    fn is_allowed(&self, request: &str, body: &Value) -> Result<bool> {
        let mut connection = self.api.connect()?;
        connection.write_request(request, body.to_string().as_bytes())?;
        match connection.read_head()?.status {
            200 | 204 => Ok(true),
            403 => Ok(false),
            status => bail!("{}: {request}: {status} {}", self.user, connection.read_body()?),
        }
    }

    fn expect(&self, by_kcat: bool, request: &str, body: &Value) -> Result<()> {
        ensure!(self.is_allowed(request, body)? == by_kcat, "{}: {request} {body}: kcat may: {by_kcat}", self.user);
        Ok(())
    }

    fn compare_listing(&self) -> Result<()> {
        let listed: Value = self.kcat("-L -J")?.context("no metadata")?.parse()?;
        let names = |list: &Value, pointer: &str| -> BTreeSet<String> {
            list.as_array()
                .into_iter()
                .flatten()
                .filter_map(|topic| topic.pointer(pointer))
                .map(Value::to_string)
                .collect()
        };
        let by_kcat = names(&listed["topics"], "/topic");
        assert_eq!(by_kcat.len(), 3);
        assert_eq!(names(&self.api.get("/topics")?, ""), by_kcat);
        assert_eq!(names(&self.api.get("/v3/clusters/rest-proxy/topics")?["data"], "/topic_name"), by_kcat);
        Ok(())
    }

    fn compare_describing(&self, topic: &str) -> Result<bool> {
        let by_kcat = self.kcat(&format!("-L -t {topic}"))?.is_some();
        for (prefix, suffix) in [("", ""), ("", "/partitions/0/offsets"), ("/v3/clusters/rest-proxy", "/partitions")] {
            self.expect(by_kcat, &format!("GET {prefix}/topics/{topic}{suffix}"), &json!({}))?;
        }
        Ok(by_kcat)
    }

    /// `topic` names the topic for each way to write.
    fn compare_writing(&self, topic: impl Fn(&str) -> String) -> Result<bool> {
        let file = self.cluster.provider.folder().join("record");
        let by_kcat = self.kcat(&format!("-P -t {} {}", topic("kcat"), file.display()))?.is_some();
        self.expect(by_kcat, &format!("POST /topics/{}", topic("v2")), &json!({"records": [{"value": 1}]}))?;
        let record = json!({"value": {"type": "JSON", "data": 1}});
        self.expect(by_kcat, &format!("POST /v3/clusters/rest-proxy/topics/{}/records", topic("v3")), &record)?;
        self.expect(by_kcat, &format!("POST /api/v1/topics/{}/records", topic("plain")), &json!(1))?;
        Ok(by_kcat)
    }

    fn compare_reading(&self, topic: &str) -> Result<bool> {
        let by_kcat = self.kcat(&format!("-C -X fetch.wait.max.ms=10 -t {topic} -o 0 -c 1"))?.is_some();
        let paths = [("", "partitions/0/records?offset=0"), ("/api/v1", "partitions/0/records"), ("/api/v1", "events")];
        for (prefix, suffix) in paths {
            self.expect(by_kcat, &format!("GET {prefix}/topics/{topic}/{suffix}"), &json!({}))?;
        }
        Ok(by_kcat)
    }

    /// Reads in new groups with the prefix `owner`.
    fn compare_groups(&self, owner: &str, topic: &str) -> Result<bool> {
        let group = format!("{owner}-{}-{topic}", self.user);
        let settings = "-X fetch.wait.max.ms=10 -X auto.offset.reset=earliest";
        let by_kcat = self.kcat(&format!("{settings} -c 1 -G {group}-kcat {topic}"))?.is_some();
        let instance = format!("/consumers/{group}/instances/first");
        let settings = json!({"name": "first", "auto.offset.reset": "earliest"});
        let by_proxy = self.is_allowed(&format!("POST /consumers/{group}"), &settings)?
            && self.is_allowed(&format!("POST {instance}/subscription"), &json!({"topics": [topic]}))?
            && self.is_allowed(&format!("GET {instance}/records?timeout=30000"), &json!({}))?;
        ensure!(by_proxy == by_kcat, "{}: {instance}: kcat may: {by_kcat}", self.user);
        // A share group needs the same ACLs as a consumer group (KIP-932).
        let receive = json!({"topic": topic, "waitMs": if by_kcat { 0 } else { 30_000 }});
        self.expect(by_kcat, &format!("POST /api/v1/queues/{group}-queue/receive"), &receive)?;
        Ok(by_kcat)
    }

    /// A letter for each action that is allowed: describe, write, read, read in a group of alice, and in one of bob.
    fn compare_actions(&self, topic: &str) -> Result<String> {
        let verdicts = [
            ('d', self.compare_describing(topic)?),
            ('w', self.compare_writing(|_| topic.to_owned())?),
            ('r', self.compare_reading(topic)?),
            ('a', self.compare_groups("alice", topic)?),
            ('b', self.compare_groups("bob", topic)?),
        ];
        Ok(verdicts.into_iter().filter_map(|(letter, is_allowed)| is_allowed.then_some(letter)).collect())
    }
}

/// `expected` has the actions of alice and of bob, so that a setup that denies everything does not pass.
fn compare(expected: &[(&str, [&str; 2])]) -> Result<()> {
    let cluster = SecuredCluster::start(&USERS)?;
    std::fs::write(cluster.provider.folder().join("record"), "1")?;
    for topic in TOPICS {
        native::create_topic(&cluster.open, topic, 1, &[])?;
        odradek(&cluster.open, &format!("produce {topic}"), "1\n")?;
    }
    for (user, acl) in ACLS {
        cluster.allow(user, acl)?;
    }
    let proxy = cluster.start_proxy(&[])?;
    let accounts = USERS.map(|user| Account { cluster: &cluster, user, api: proxy.api.with_password(user, PASSWORD) });
    for (topic, actions) in expected {
        for (account, actions) in accounts.iter().zip(actions) {
            assert_eq!(account.compare_actions(topic)?, *actions, "{} with {topic}", account.user);
        }
        let writers = actions.iter().filter(|actions| actions.contains('w')).count();
        assert_eq!(native::offsets(&cluster.open, topic, 0)?.1, 1 + 4 * writers as i64, "the records of {topic}");
    }
    accounts.iter().try_for_each(Account::compare_listing)?;
    for account in &accounts {
        assert!(!account.compare_reading("_rest_consumers")?);
        assert_eq!(account.compare_writing(|way| format!("new-{}-{way}", account.user))?, account.user == "alice");
    }
    Ok(())
}

#[test]
#[ignore = "needs kcat: make test-all"]
fn a_writer_and_a_reader_may_do_what_kcat_may() -> Result<()> {
    compare(&[("inbox", ["dw", "drb"])])
}

#[test]
#[ignore = "long: make check-rest-proxy"]
fn prefixes_denials_and_the_topics_of_the_proxy_are_as_for_kcat() -> Result<()> {
    compare(&[
        ("shop-orders", ["dwra", ""]),
        ("shop-audit", ["dra", "dw"]),
        ("listed", ["", "d"]),
        ("internal", ["", ""]),
    ])
}
