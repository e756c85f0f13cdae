// SPDX-License-Identifier: Apache-2.0
//! Which requests ACLs allow: each one is sent as several users, to Odradek and to Apache Kafka, and the results are
//! compared.

use anyhow::{Context, Result};
use odradek_client_tests::transcript::{ToolStep, compare};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, JavaTools};

const SETTINGS: [(&str, &str); 4] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    // The other listener has no authentication, and is for the administrator and the nodes.
    ("super.users", "User:ANONYMOUS"),
    ("auto.create.topics.enable", "false"),
    ("group.initial.rebalance.delay.ms", "0"),
];

/// One step for each request of each user.
fn requests(java: &mut JavaTools, flavor: Flavor) -> Result<Vec<ToolStep>> {
    let options = ClusterOptions {
        settings: &SETTINGS,
        has_small_heap: true,
        has_authentication: true,
        ..ClusterOptions::default()
    };
    let brokers = BrokerProcesses::start_local(flavor, options)?;
    let hosts: Vec<String> =
        brokers.ids().into_iter().map(|id| Ok(brokers.host(id)?.client.to_string())).collect::<Result<_>>()?;
    let authenticated = brokers.host(0)?.authenticated.context("a listener with authentication")?.to_string();
    let run = java.expect_success("AuthorizationChecks", &[&hosts[0], &authenticated, "0"], "")?;
    let step = |line: &str| {
        let (name, outcome) = line.split_once(": ").with_context(|| format!("unexpected line {line:?}"))?;
        Ok(ToolStep { name: name.to_owned(), lines: vec![outcome.to_owned()] })
    };
    run.stdout.lines().map(step).collect()
}

#[test]
#[ignore = "starts three nodes of Apache Kafka: make check-tools"]
fn acls_allow_what_they_allow_with_apache_kafka() -> Result<()> {
    let mut java = JavaTools::start()?;
    let [ours, theirs] = [Flavor::Odradek, Flavor::ApacheKafka].map(|flavor| requests(&mut java, flavor));
    compare(&ours?, &theirs?, &[])
}
