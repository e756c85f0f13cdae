// SPDX-License-Identifier: Apache-2.0
//! Attacks that use up connections, segments, or the room in metrics and lists. Each has its own check of what is left for
//! the other accounts.

use super::large_state::STEP_TIMEOUT;
use super::{COUNTERS, Counters, Start};
use crate::accounts::{Account, Endpoints, OWN_PREFIX, VICTIM_TOPIC};
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::stored_state::{STATE_TOPIC, StoredState};
use crate::victim::{Operation, now_ms, produce, request_versions};
use anyhow::{Context, Result, ensure};
use odradek_harness::{TIMEOUT, eventually, http};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::messages::ListGroupsRequest;
use odradek_wire::requests::create_topic;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::net::Ipv4Addr;
use std::time::Duration;

/// Half of the open files that the broker gets.
const MAX_CONNECTIONS: usize = 256;
/// The part of its memory limit that a broker needs for each connection.
const MEMORY_PER_CONNECTION: usize = 128 << 10;
/// With this memory limit, an account has an allowance of 1,024 small segments.
const SMALL_MEMORY_LIMIT: u64 = 8 << 20;
/// That allowance, and a few segments for each topic.
const MAX_SEGMENTS: usize = 1_024 + 50;
/// Each of these settings starts a segment for every record.
const TINY_SEGMENTS: [&[(&str, &str)]; 4] = [
    &[("segment.ms", "1")],
    &[("internal.segment.bytes", "100")],
    &[("segment.index.bytes", "4")],
    &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1")],
];
/// More groups, and more share partitions, than a broker has series for.
const REPORTED_ITEMS: i64 = 10_200;
/// The partitions of each queue. With more, [`StoredState::add`] would choose names that are too long for metrics.
const QUEUE_PARTITIONS: i32 = 20;

/// What the attacker uses up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum SharedResource {
    Connections,
    /// Connections to a broker that has open files for more of them than its memory allows.
    ConnectionMemory,
    Segments,
    GroupReports,
    QueueReports,
}

impl SharedResource {
    pub(crate) const ALL: [(&str, Self); 5] = [
        ("connections", Self::Connections),
        ("connection-memory", Self::ConnectionMemory),
        ("segments", Self::Segments),
        ("group-reports", Self::GroupReports),
        ("queue-reports", Self::QueueReports),
    ];

    pub(crate) fn victims(self) -> &'static [Operation] {
        match self {
            Self::Connections | Self::ConnectionMemory => Operation::WITHOUT_ACCOUNT,
            Self::Segments | Self::GroupReports | Self::QueueReports => Operation::WITH_ACCOUNT,
        }
    }

    /// Restarts the broker with settings that let the attack take effect within seconds.
    pub(crate) fn configure(self, cluster: &mut Cluster) -> Result<()> {
        match self {
            Self::Connections => cluster.limit_open_files(2 * MAX_CONNECTIONS as u64),
            Self::ConnectionMemory => cluster
                .reconfigure(|config| config["memoryLimitBytes"] = json!(MAX_CONNECTIONS * MEMORY_PER_CONNECTION)),
            Self::Segments => cluster.reconfigure(|config| config["memoryLimitBytes"] = json!(SMALL_MEMORY_LIMIT)),
            Self::GroupReports | Self::QueueReports => {
                cluster.reconfigure(|config| {
                    // With less, the attacker's allowance of groups would end the attack early.
                    config["memoryLimitBytes"] = json!(1 << 30);
                    config["config"]["metrics.refresh.interval.ms"] = json!("3000");
                })
            }
        }
    }

    /// Runs after the attacker has left.
    pub(crate) fn check(self, cluster: &mut Cluster) -> Result<()> {
        match self {
            Self::Connections | Self::ConnectionMemory => check_administrator(cluster),
            Self::Segments => {
                check_segments(cluster, "before")?;
                cluster.restart()?;
                check_segments(cluster, "after").context("after a restart")
            }
            Self::GroupReports => check_group_reports(cluster),
            Self::QueueReports => {
                // Only now, because queues that already have series keep them.
                wait_for_series(cluster, "odradek_share_removed_records{", 10_000)?;
                StoredState::SharePartitions.add(
                    &mut log_in(&cluster.endpoints, Account::Victim)?,
                    VICTIM_TOPIC,
                    0,
                    1,
                )?;
                wait_for_series(cluster, "odradek_share_waiting_records{group=\"victim", 1)
            }
        }
    }
}

/// See [`super::Attack::SharedResource`].
pub(super) fn use_up(resource: SharedResource) -> Start {
    Box::new(move |endpoints, _| {
        match resource {
            SharedResource::Connections | SharedResource::ConnectionMemory => leak_connections(endpoints.clone())?,
            SharedResource::Segments => write_tiny_segments(endpoints, Account::Member, OWN_PREFIX, 500)?,
            SharedResource::GroupReports => create_groups(endpoints, StoredState::Offsets, 1)?,
            SharedResource::QueueReports => create_groups(endpoints, StoredState::SharePartitions, QUEUE_PARTITIONS)?,
        }
        Ok(0)
    })
}

fn log_in(endpoints: &Endpoints, account: Account) -> Result<Connection> {
    let connection = Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, account, STEP_TIMEOUT)?;
    Counters::add(&COUNTERS.connections, 1);
    Ok(connection)
}

fn add_topic(connection: &mut Connection, name: &str, partitions: i32, settings: &[(&str, &str)]) -> Result<()> {
    let response =
        connection.call(&create_topic(name, Some(partitions), Some(1), settings.iter().copied(), 60_000), 7)?;
    ensure!(response.topics.iter().all(|topic| topic.error_code == 0), "{response:?}");
    Ok(())
}

/// Logs in until the broker refuses, and then takes each connection that becomes free.
fn leak_connections(endpoints: Endpoints) -> Result<()> {
    let leak = move || log_in(&endpoints, Account::Outsider).ok();
    let mut leaked: Vec<_> = std::iter::from_fn(&leak).take(2 * MAX_CONNECTIONS).collect();
    // The victim has a few.
    let count = leaked.len();
    ensure!((MAX_CONNECTIONS - 16..=MAX_CONNECTIONS).contains(&count), "{count} of {MAX_CONNECTIONS} connections");
    std::thread::spawn(move || {
        loop {
            leaked.extend(leak());
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    Ok(())
}

/// An administrator gets in even if no account has a connection to spare.
fn check_administrator(cluster: &mut Cluster) -> Result<()> {
    cluster.reconfigure(|config| config["config"]["max.connections"] = json!("1"))?;
    let mut only = log_in(&cluster.endpoints, Account::Outsider)?;
    ensure!(log_in(&cluster.endpoints, Account::Writer).is_err(), "an account has lost its only connection");
    eventually(TIMEOUT, || request_versions(&mut cluster.administrator()?)).context("the administrator")?;
    eventually(TIMEOUT, || {
        ensure!(request_versions(&mut only).is_err(), "a displaced connection stays open");
        Ok(())
    })
}

/// Writes `records` to a new topic of each kind in [`TINY_SEGMENTS`]. The broker must accept them all.
fn write_tiny_segments(endpoints: &Endpoints, account: Account, prefix: &str, records: i64) -> Result<()> {
    let (mut connection, start_ms) = (log_in(endpoints, account)?, now_ms());
    for (number, settings) in TINY_SEGMENTS.into_iter().enumerate() {
        let topic = format!("{prefix}{number}");
        add_topic(&mut connection, &topic, 1, settings)?;
        for record in 0..records {
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.append(start_ms + 2 * record, Some(&record.to_be_bytes()), Some(b"x"), &[]);
            produce(&mut connection, &topic, 0, &batch.build())?;
            Counters::add(&COUNTERS.requests, 1);
        }
    }
    Ok(())
}

/// The attacker gets hardly any further segments, whereas the victim's logs roll as their settings say.
fn check_segments(cluster: &Cluster, round: &str) -> Result<()> {
    const RECORDS: usize = 50;
    write_tiny_segments(&cluster.endpoints, Account::Member, &format!("{OWN_PREFIX}{round}"), RECORDS as i64)?;
    let count = cluster.segment_sizes(OWN_PREFIX).len();
    ensure!(count <= MAX_SEGMENTS, "the attacker has {count} segments, at most {MAX_SEGMENTS}");
    let prefix = format!("{VICTIM_TOPIC}-{round}");
    write_tiny_segments(&cluster.endpoints, Account::Victim, &prefix, RECORDS as i64)?;
    // Compaction may have merged the segments of one topic.
    let count = cluster.segment_sizes(&prefix).len();
    ensure!(count > (TINY_SEGMENTS.len() - 1) * RECORDS, "the victim gets only {count} segments");
    Ok(())
}

fn create_groups(endpoints: &Endpoints, state: StoredState, partitions: i32) -> Result<()> {
    let mut connection = log_in(endpoints, Account::Member)?;
    add_topic(&mut connection, STATE_TOPIC, partitions, &[])?;
    for number in 0..REPORTED_ITEMS / i64::from(partitions) {
        ensure!(state.add(&mut connection, STATE_TOPIC, number, partitions)?, "group {number} was rejected");
        Counters::add(&COUNTERS.requests, 1);
    }
    Ok(())
}

/// The victim's groups have series for their partitions, and are among the first that `odradek health` reads.
fn check_group_reports(cluster: &Cluster) -> Result<()> {
    // Enough to reach every coordinator.
    const GROUPS: usize = 300;
    let mut connection = log_in(&cluster.endpoints, Account::Victim)?;
    for number in 0..GROUPS {
        StoredState::Offsets.add(&mut connection, VICTIM_TOPIC, number as i64, 1)?;
    }
    wait_for_series(cluster, "kafka_consumergroup_current_offset{consumergroup=\"victim", GROUPS)?;
    let groups = cluster.administrator()?.call(&ListGroupsRequest::default(), 4)?.groups;
    let listed = groups.iter().take(2 * GROUPS).filter(|group| group.group_id.starts_with(VICTIM_TOPIC)).count();
    ensure!(listed == GROUPS, "only {listed} of the victim's groups are at the beginning of the list");
    Ok(())
}

fn wait_for_series(cluster: &Cluster, prefix: &str, expected: usize) -> Result<()> {
    eventually(TIMEOUT, || {
        // Each scrape has megabytes.
        std::thread::sleep(Duration::from_secs(1));
        let scrape = http::get(cluster.endpoints.http, "/metrics")?.body;
        let count = scrape.lines().filter(|line| line.starts_with(prefix)).count();
        ensure!(count == expected, "{count} series begin with {prefix}, not {expected}");
        Ok(())
    })
}
