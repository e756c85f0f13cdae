// SPDX-License-Identifier: Apache-2.0
//! Counts the instructions that the audit log adds to the production workload, and that many groups and ACLs add to a Produce
//! request. It runs only Odradek.

use super::account::{self, Rule, TOPIC, WRITE};
use super::brokers::SecuredBrokers;
use super::clients::INTERVAL;
use super::session::Session;
use super::{RECORDS, VALUE_BYTES};
use crate::figures::{Goal, Measure, median};
use crate::instructions::InstructionCounter;
use crate::raw::batch::{Batch, Codec};
use crate::raw::connection::{Connection, Tls};
use crate::raw::messages::{CORRELATION_ID, ResponseChecker, TIMEOUT, produce_request};
use crate::raw::topic::Topic;
use crate::say;
use anyhow::{Context, Result, ensure};
use odradek_harness::tokens::{SigningKey, TokenProvider};
use odradek_harness::{BrokerProcesses, ClusterOptions, Flavor, eventually};
use serde_json::json;
use std::time::Duration;

/// Callgrind slows the brokers down, so the producers send their batches this many times less often.
const SLOWDOWN: u32 = 5;
/// The interval of the audit log's summaries, so that each round contains one.
const ROUND: Duration = Duration::from_mins(1);
const REQUESTS: usize = 3_000;
const GROUPS: usize = 256;
const ACLS: usize = 10_000;
const TOPIC_NAME: &str = "team-255.orders";
const SETTINGS: &[(&str, &str)] = &[
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
];

/// Returns the settings and the measures.
pub(crate) fn measure(runs: u32, quick: bool) -> Result<(Vec<String>, Vec<Measure>)> {
    let round = if quick { ROUND / 12 } else { ROUND };
    let [one_acl, many_acls] = count_produce(runs)?;
    say(&format!("Produce: {one_acl:.0?} instructions with one ACL, and {many_acls:.0?} with all groups and ACLs"));
    let (unlogged, logged) = (count_production("Off", runs, round)?, count_production("All", runs, round)?);
    let added = |name: &str, counts: &[f64], base: &[f64], goal| -> Result<Measure> {
        let base = median(base).context("there was no run")?;
        let measure = Measure::new(name, "%").of(counts, &[], |count| (count / base - 1.0) * 100.0);
        Ok(measure.with_goal(Goal::MedianAtMost(goal)))
    };
    let measures = vec![
        Measure::new("production without the audit log: instructions per second", "million").of(
            &unlogged,
            &[],
            |count| count / 1e6 / round.as_secs_f64(),
        ),
        added("production with everything logged: added instructions", &logged, &unlogged, 1.0)?,
        Measure::new("Produce with one ACL: instructions", "thousand").of(&one_acl, &[], |count| count / 1e3),
        added(&format!("Produce with {GROUPS} groups and {ACLS} ACLs: added instructions"), &many_acls, &one_acl, 5.0)?,
    ];
    let settings = format!(
        "identities: instructions outside of the kernel, counted by callgrind; the production workload at 1/{SLOWDOWN} of its \
         rate, with the audit topic; Produce requests with one record of 100 B, and four ACLs for the prefix of each team"
    );
    Ok((vec![settings], measures))
}

/// The instructions of the three brokers in each round, with this level of the audit log.
fn count_production(level: &str, runs: u32, round: Duration) -> Result<Vec<f64>> {
    let (tls, batch) = (Tls::new()?, Batch::new(RECORDS, VALUE_BYTES, Codec::Lz4)?);
    let (counter, is_logged) = (InstructionCounter::new(1, None)?, level == "All");
    let audit = json!({"level": level, "topic": is_logged});
    let brokers = SecuredBrokers::start_with(Flavor::Odradek, &tls, &counter.launcher(), &audit)?;
    counter.begin()?;
    let mut session = Session::start(&brokers, "counted", &batch, INTERVAL * SLOWDOWN)?;
    let mut counts = Vec::new();
    session.run_round(None, ROUND / 12)?;
    for _ in 0..runs {
        counts.push(counter.count(level, || session.run_round(None, round).map(drop))?.instructions);
    }
    say(&format!("audit level {level}: {counts:?} instructions"));
    for kind in [r#""type":"write""#, r#""type":"read""#] {
        ensure!(brokers.processes.log(0).contains(kind) == is_logged, "the level {level} is wrong about {kind}");
    }
    Ok(counts)
}

/// The instructions of a request in each run: first with one ACL and no group, then with all groups and ACLs.
fn count_produce(runs: u32) -> Result<[Vec<f64>; 2]> {
    let (provider, counter) = (TokenProvider::start(SigningKey::ed25519("only")?)?, InstructionCounter::new(1, None)?);
    let options = ClusterOptions { settings: SETTINGS, has_authentication: true, ..ClusterOptions::default() };
    let mut broker = BrokerProcesses::configure_local(Flavor::Odradek, 1, options)?;
    let tokens = json!({"keys": provider.keys_file(), "issuer": provider.issuer, "audience": ["kafka"], "groupsClaim": "groups"});
    let sasl = json!({"mechanisms": ["OAUTHBEARER"], "oauthBearer": tokens});
    broker.change_config(0, |config| config["listeners"][2]["sasl"] = sasl)?;
    broker.host_mut(0)?.launcher = counter.launcher();
    broker.start(0)?;
    broker.wait_until_ready()?;
    counter.begin()?;
    Topic::create(&broker, TOPIC_NAME.to_owned(), 1, &[])?;
    let (host, batch) = (broker.host(0)?, Batch::new(1, 100, Codec::None)?);
    let count = |rules: &[Rule], claims| -> Result<Vec<f64>> {
        account::allow(&mut Connection::connect(host.client, None)?, rules)?;
        let mut connection = eventually(TIMEOUT, || {
            let mut connection =
                Connection::connect(host.authenticated.context("the broker has this listener")?, None)?;
            account::log_in_with_token(&mut connection, &provider.token_with(&claims)?).map(|()| connection)
        })?;
        let (mut request, mut response) = (produce_request(TOPIC_NAME, 0..1, &batch.bytes), Vec::new());
        let mut checker = ResponseChecker::new(0..1, batch.records);
        let mut produce = || {
            (0..REQUESTS).try_for_each(|_| {
                request[CORRELATION_ID].copy_from_slice(&checker.count.to_be_bytes());
                connection.exchange(&request, &mut response)?;
                checker.check(&response)
            })
        };
        produce()?;
        (0..runs).map(|_| Ok(counter.count("produce", &mut produce)?.instructions / REQUESTS as f64)).collect()
    };
    let rule = |principal: String, prefix: String| Rule { principal, resource: TOPIC, prefix, operation: WRITE };
    let one_acl = count(&[rule("User:alice".to_owned(), "team-255.".to_owned())], json!({}))?;
    // Four groups may write to each prefix. Bob has no ACL of his own, and only the last of his groups may write to the topic.
    let rules: Vec<_> =
        (1..ACLS).map(|n| rule(format!("Group:group-{}", n / 4 + n % 4 * ACLS), format!("team-{}.", n / 4))).collect();
    let groups: Vec<_> = (0..GROUPS).map(|number| format!("group-{number}")).collect();
    Ok([one_acl, count(&rules, json!({"sub": "bob", "groups": groups}))?])
}
