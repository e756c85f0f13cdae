// SPDX-License-Identifier: Apache-2.0
//! Lag, offsets and sizes equal those of Kafka's tools, and each has one owner, while brokers are killed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerProcesses, JavaTools, eventually, tools};
use serde_json::Value;

use crate::scrape::Scrape;
use crate::sources::{elements, text};
use crate::{PATIENCE, brokers, load};

const IDLE_GROUP: &str = "archive";
/// Longest time for which no broker may report a partition.
const MAX_GAP: Duration = Duration::from_secs(30);
/// Time for which the owners are watched after each change: longer than the gap.
const WATCH_DURATION: Duration = Duration::from_secs(35);

const GROUP_LABELS: &[&str] = &["topic", "partition", "consumergroup"];
const PARTITION_LABELS: &[&str] = &["topic", "partition"];
/// The series that have one owner, with the labels that tell them apart.
const OWNED: [(&str, &[&str]); 3] = [
    ("kafka_topic_partition_current_offset", PARTITION_LABELS),
    ("kafka_consumergroup_current_offset", GROUP_LABELS),
    ("kafka_consumergroup_lag", GROUP_LABELS),
];
/// How many of them the topic has, with two groups.
const OWNED_COUNT: usize = 5 * load::PARTITIONS as usize;

/// What the running brokers report about the topic of the load: each series with the values of all its owners.
fn reported(brokers: &BrokerProcesses, has_sizes: bool) -> Result<BTreeMap<String, Vec<i64>>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for id in brokers.running() {
        let scrape = Scrape::of(brokers.host(id)?.http)?;
        let mut add = |name: &str, labels: &[&str], owner: &str| -> Result<()> {
            for (labels, value) in scrape.series(name, labels)? {
                if labels.starts_with(load::TOPIC) {
                    all.entry(format!("{name} {labels}{owner}")).or_default().push(value);
                }
            }
            Ok(())
        };
        for (name, labels) in OWNED {
            add(name, labels, "")?;
        }
        if has_sizes {
            add("kafka_log_log_size", PARTITION_LABELS, &format!(" on {id}"))?;
        }
    }
    Ok(all)
}

/// The same according to `kafka-consumer-groups` and `kafka-log-dirs`.
fn described(java: &mut JavaTools, brokers: &BrokerProcesses) -> Result<BTreeMap<String, Vec<i64>>> {
    let mut all = BTreeMap::new();
    let bootstrap = brokers.bootstrap();
    let describe = ["--bootstrap-server", &bootstrap, "--describe"];
    let groups = java.expect_success(tools::CONSUMER_GROUPS, &[&describe[..], &["--all-groups"]].concat(), "")?;
    for line in groups.stdout.lines() {
        if let [group, topic @ load::TOPIC, partition, offset, end, lag, ..] =
            *line.split_whitespace().collect::<Vec<_>>()
        {
            all.insert(format!("kafka_topic_partition_current_offset {topic}/{partition}"), vec![end.parse()?]);
            all.insert(
                format!("kafka_consumergroup_current_offset {topic}/{partition}/{group}"),
                vec![offset.parse()?],
            );
            all.insert(format!("kafka_consumergroup_lag {topic}/{partition}/{group}"), vec![lag.parse()?]);
        }
    }
    let sizes = java.expect_success(tools::LOG_DIRS, &[&describe[..], &["--topic-list", load::TOPIC]].concat(), "")?;
    let sizes: Value = serde_json::from_str(sizes.stdout.lines().last().context("no output")?)?;
    for broker in elements(&sizes["brokers"]) {
        for replica in elements(&broker["logDirs"]).flat_map(|folder| elements(&folder["partitions"])) {
            let name =
                format!("kafka_log_log_size {} on {}", text(&replica["partition"]).replace('-', "/"), broker["broker"]);
            all.insert(name, vec![replica["size"].as_i64().context("no size")?]);
        }
    }
    ensure!(all.len() == OWNED_COUNT + brokers.running().len() * load::PARTITIONS as usize, "the tools show {all:#?}");
    Ok(all)
}

fn compare_with_the_tools(java: &mut JavaTools, brokers: &BrokerProcesses) -> Result<()> {
    eventually(PATIENCE, || {
        let (described, reported) = (described(java, brokers)?, reported(brokers, true)?);
        ensure!(described == reported, "the tools show {described:?}\nthe brokers report {reported:?}");
        Ok(())
    })
}

/// Scrapes the brokers again and again. Returns the longest time for which a series had no owner.
fn watch_owners(brokers: &BrokerProcesses, names: &[String]) -> Result<Duration> {
    let begun = Instant::now();
    let mut last_seen = vec![begun; names.len()];
    let (mut longest_gap, mut doubled_before) = (Duration::ZERO, BTreeSet::new());
    while begun.elapsed() < WATCH_DURATION {
        let reported = reported(brokers, false)?;
        let now = Instant::now();
        for (name, last_seen) in names.iter().zip(&mut last_seen) {
            longest_gap = longest_gap.max(now - *last_seen);
            ensure!(longest_gap <= MAX_GAP, "no broker has reported {name} for {longest_gap:?}");
            if reported.contains_key(name) {
                *last_seen = now;
            }
        }
        // The owner can change between the scrapes of two brokers, but not so in two successive rounds.
        let doubled: BTreeSet<String> =
            reported.into_iter().filter(|(_, values)| values.len() > 1).map(|(name, _)| name).collect();
        ensure!(doubled.is_disjoint(&doubled_before), "two brokers report {:?}", &doubled & &doubled_before);
        doubled_before = doubled;
        std::thread::sleep(Duration::from_millis(500));
    }
    Ok(longest_gap)
}

#[test]
#[ignore = "make check-monitoring"]
fn lag_offsets_and_sizes_are_right_while_each_broker_is_killed() -> Result<()> {
    let mut brokers = brokers::start(brokers::SETTINGS)?;
    let bootstrap = brokers.bootstrap();
    let mut java = JavaTools::start()?;
    load::create_topic(&bootstrap, 3, &[])?;
    let producer = load::producer(&bootstrap)?;
    let _consumer = load::consumer(&bootstrap)?;
    load::create_idle_group(&bootstrap, IDLE_GROUP)?;
    drop(producer);
    compare_with_the_tools(&mut java, &brokers)?;
    let names: Vec<String> = reported(&brokers, false)?.into_keys().collect();

    // Each broker leads partitions, and one after the other they are the coordinators and the controller.
    for id in brokers.ids() {
        let producer = load::producer(&bootstrap)?;
        brokers.kill(id)?;
        let after_kill = watch_owners(&brokers, &names).with_context(|| format!("after the kill of broker {id}"))?;
        drop(producer);
        compare_with_the_tools(&mut java, &brokers).with_context(|| format!("without broker {id}"))?;

        let _producer = load::producer(&bootstrap)?;
        brokers::restart(&mut brokers, id)?;
        brokers.elect_preferred_leaders()?;
        let after_start = watch_owners(&brokers, &names).with_context(|| format!("after the start of broker {id}"))?;
        println!(
            "broker {id}: series lack an owner for {after_kill:.1?} after its kill, {after_start:.1?} after its start"
        );
    }
    compare_with_the_tools(&mut java, &brokers)
}
