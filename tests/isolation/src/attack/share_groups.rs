// SPDX-License-Identifier: Apache-2.0
//! Attacks of valid members of share groups (KIP-932), in the same journal as the victim's groups.

use super::consumer_groups::{NEW_MEMBERS, STAYING_MEMBERS, in_turn};
use super::large_state::{STEP_TIMEOUT, group_names};
use super::{COUNTERS, Counters, Start, logged_in};
use crate::accounts::Account;
use crate::connection::Connection;
use crate::requests::EncodedRequests;
use crate::victim::{now_ms, produce};
use crate::worker::{Jobs, VERSION, Worker};
use anyhow::{Context, Result, ensure};
use odradek_records::{BatchBuilder, BatchOptions, Compression};
use odradek_wire::Text;
use odradek_wire::messages::AcknowledgeType::{Accept, Reject, Release, Renew};
use odradek_wire::messages::{
    AcquiredRecords, AlterConfigsResource, AlterableConfig, ConfigResourceType, CreatableTopic, CreatableTopicConfig,
    CreateTopicsRequest, IncrementalAlterConfigsRequest, ShareFetchRequest, ShareGroupHeartbeatRequest as Heartbeat,
};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;

const TOPIC: &str = "own-jobs";
const LETTERS_TOPIC: &str = "own-letters";
/// Of a job that compresses to almost nothing. The jobs of all partitions far exceed the broker's cache of batches.
const LARGE_JOB_BYTES: usize = 8 << 20;
const PARTITIONS: i32 = 50;
/// Of each partition, in one batch. Half of them exceed the 4,000 waiting ranges of a share partition.
const RECORDS: i64 = 10_000;
/// Longer than an attack, and below `message.timestamp.after.max.ms`.
const DELAY_MS: i64 = 1_800_000;
/// Of each connection. Their 800,000 share partitions exceed the memory of the share coordinators.
const NEW_GROUPS: usize = 2_000;
/// How long the first fetch may wait for the load of a share partition.
const FIRST_WAIT_MS: i32 = 5_000;
/// A request of 250 KB.
const HUGE_RANGES: i32 = 10_000;

/// What each connection repeats, in a group of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ShareGroupAttack {
    /// Locks one record at a time.
    NeverAcknowledges,
    /// Accepts every second record, and renews the locks of all others.
    RenewsForEver,
    /// Locks all that it can, and closes the connection.
    Reconnects,
    /// Accepts every second record, and releases the others into a long back-off.
    BackOffs,
    /// Accepts records that alternate with delayed ones.
    Delays,
    /// Rejects all jobs, which leaves millions of dead letters to write.
    DeadLetters,
    /// Rejects single jobs of batches that are large after decompression and contain delayed jobs.
    LargeLetters,
    /// Fetches all partitions for groups that do not exist, with the longest valid ids.
    UnknownGroups,
    /// Acknowledges all offsets that a log can have, naming each partition many times.
    HugeRanges,
    /// Fetches large batches, and does not read the responses.
    UnreadRecords,
    /// Opens sessions and never closes them.
    NewSessions,
    /// Joins new groups.
    NewGroups,
    /// Joins and leaves a large group.
    JoinsAndLeaves,
}

impl ShareGroupAttack {
    pub(crate) const ALL: [(&str, Self); 13] = [
        ("never-acknowledges", Self::NeverAcknowledges),
        ("renews-for-ever", Self::RenewsForEver),
        ("reconnects", Self::Reconnects),
        ("back-offs", Self::BackOffs),
        ("delays", Self::Delays),
        ("dead-letters", Self::DeadLetters),
        ("large-letters", Self::LargeLetters),
        ("unknown-groups", Self::UnknownGroups),
        ("huge-ranges", Self::HugeRanges),
        ("unread-records", Self::UnreadRecords),
        ("new-sessions", Self::NewSessions),
        ("new-groups", Self::NewGroups),
        ("joins-and-leaves", Self::JoinsAndLeaves),
    ];

    /// Creates a group, and shows that its worker gets jobs: an attack whose requests are invalid would show nothing.
    fn create_group(self, connection: &mut Connection, group: Text) -> Result<Worker> {
        let has_letters = matches!(self, Self::DeadLetters | Self::LargeLetters);
        let has_delays = matches!(self, Self::Delays | Self::LargeLetters);
        let configs = [
            ("share.auto.offset.reset", "earliest"),
            ("share.retry.backoff.ms", if self == Self::BackOffs { "600000" } else { "0" }),
            ("share.delay.by.timestamp", if has_delays { "true" } else { "false" }),
            ("errors.deadletterqueue.topic.name", if has_letters { LETTERS_TOPIC } else { "" }),
        ];
        let config = |(name, value): (&str, &str)| AlterableConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let resources = vec![AlterConfigsResource {
            resource_type: ConfigResourceType::Group.into(),
            resource_name: group.clone(),
            configs: configs.map(config).to_vec(),
        }];
        let response = connection.call(&IncrementalAlterConfigsRequest { resources, validate_only: false }, 1)?;
        ensure!(response.responses.iter().all(|resource| resource.error_code == 0), "{response:?}");
        let worker = Worker::join(connection, group, TOPIC, PARTITIONS as usize)?;
        let mut trial = worker.clone();
        let jobs = trial.fetch(connection, 3, FIRST_WAIT_MS)?;
        ensure!(!jobs.is_empty(), "the worker gets no jobs");
        trial.acknowledge(connection, &jobs, &[Accept, Release, Renew])?;
        Ok(worker)
    }

    /// `None` if the requests depend on the responses.
    fn fixed_requests(self, connection: &mut Connection, worker: &Worker) -> Result<Option<EncodedRequests>> {
        let join = &worker.join;
        let session = |number: usize, max_records| ShareFetchRequest {
            member_id: Some(number.to_string().into()),
            ..worker.fetch_request(max_records)
        };
        Ok(Some(match self {
            Self::UnreadRecords => in_turn((0..STAYING_MEMBERS).map(|number| session(number, i32::MAX)))?,
            Self::NewSessions => in_turn((0..NEW_MEMBERS).map(|number| session(number, 0)))?,
            Self::UnknownGroups => in_turn((0..STAYING_MEMBERS).map(|number| {
                let group = format!("{}-{number}", join.group_id);
                ShareFetchRequest { group_id: Some(format!("{group:x<512}").into()), ..session(0, 1) }
            }))?,
            Self::NewGroups => {
                in_turn((0..NEW_GROUPS).map(|number| Heartbeat {
                    group_id: format!("{}-{number}", join.group_id).into(),
                    ..join.clone()
                }))?
            }
            Self::JoinsAndLeaves => {
                // With the worker they reach `group.share.max.size`.
                for number in 1..STAYING_MEMBERS {
                    let response =
                        connection.call(&Heartbeat { member_id: number.to_string().into(), ..join.clone() }, 1)?;
                    ensure!(response.error_code == 0, "{response:?}");
                }
                in_turn([join.clone(), Heartbeat { member_epoch: -1, ..join.clone() }])?
            }
            _ => return Ok(None),
        }))
    }

    /// Opens a session and uses it. Counts each round that succeeds as one request.
    fn work(self, connection: &mut Connection, mut worker: Worker) -> Result<()> {
        let range = |first_offset, last_offset| AcquiredRecords { first_offset, last_offset, delivery_count: 1 };
        let max_records = if matches!(self, Self::NeverAcknowledges | Self::LargeLetters) { 1 } else { i32::MAX };
        let mut held: Jobs = Vec::new();
        loop {
            let jobs = worker.fetch(connection, max_records, 0)?;
            match self {
                Self::RenewsForEver => {
                    worker.acknowledge(connection, &jobs, &[Renew, Accept])?;
                    for (index, ranges) in jobs {
                        let offsets = ranges.iter().flat_map(|range| range.first_offset..=range.last_offset);
                        let mut locks: Vec<_> =
                            offsets.filter(|offset| offset % 2 == 0).map(|offset| range(offset, offset)).collect();
                        locks.extend(held.extract_if(.., |(of, _)| *of == index).flat_map(|(_, earlier)| earlier));
                        locks.sort_by_key(|lock| lock.first_offset);
                        held.extend((!locks.is_empty()).then_some((index, locks)));
                    }
                    worker.acknowledge(connection, &held, &[Renew])?;
                }
                Self::BackOffs => worker.acknowledge(connection, &jobs, &[Release, Accept])?,
                Self::Delays => worker.acknowledge(connection, &jobs, &[Accept])?,
                Self::DeadLetters | Self::LargeLetters => worker.acknowledge(connection, &jobs, &[Reject])?,
                Self::HugeRanges => {
                    let all = (0..HUGE_RANGES).map(|number| (number % PARTITIONS, vec![range(0, i64::MAX - 1)]));
                    connection.call(&worker.acknowledge_request(&all.collect(), &[Accept]), VERSION)?;
                }
                _ => {}
            }
            Counters::add(&COUNTERS.requests, 1);
            Counters::add(&COUNTERS.responses, 1);
            if self == Self::Reconnects {
                return Ok(());
            }
        }
    }
}

/// See [`super::Attack::ShareGroups`].
pub(super) fn build_and_repeat(sources: Vec<Ipv4Addr>, attack: ShareGroupAttack) -> Start {
    Box::new(move |endpoints, has_effect| {
        let account = Account::Member;
        let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, account, STEP_TIMEOUT)?;
        write_jobs(&mut connection, attack)?;
        let (mut workers, mut requests) = (Vec::new(), Vec::new());
        for group in group_names(0).take(logged_in::CONNECTIONS) {
            let worker = attack.create_group(&mut connection, group).context("creating a share group")?;
            requests.extend(attack.fixed_requests(&mut connection, &worker)?);
            workers.push(worker);
        }
        drop(connection);
        let start = if requests.is_empty() {
            logged_in::connect_repeatedly(sources, account, workers.len(), move |number, stream| {
                attack.work(&mut Connection::plain(stream), workers[number].clone())
            })
        } else if attack == ShareGroupAttack::UnreadRecords {
            logged_in::leave_responses_unread(sources, account, requests)
        } else {
            logged_in::send_requests(sources, account, requests)
        };
        start(endpoints, has_effect)
    })
}

/// Creates the topics. Every second record has a timestamp in the future.
fn write_jobs(connection: &mut Connection, attack: ShareGroupAttack) -> Result<()> {
    let topic =
        CreatableTopic { name: TOPIC.into(), num_partitions: PARTITIONS, replication_factor: 1, ..Default::default() };
    let configs =
        vec![CreatableTopicConfig { name: "errors.deadletterqueue.group.enable".into(), value: Some("true".into()) }];
    let letters = CreatableTopic { name: LETTERS_TOPIC.into(), num_partitions: 1, configs, ..topic.clone() };
    let response = connection.call(&CreateTopicsRequest { topics: vec![topic, letters], ..Default::default() }, 7)?;
    ensure!(response.topics.iter().all(|topic| topic.error_code == 0), "{response:?}");
    let value: &[u8] = if attack == ShareGroupAttack::UnreadRecords { &[0; 80] } else { &[] };
    let large = (attack == ShareGroupAttack::LargeLetters).then(|| vec![0_u8; LARGE_JOB_BYTES]);
    let compression = if large.is_some() { Compression::Zstd } else { Compression::None };
    let (mut batch, now_ms) = (BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() }), now_ms());
    for offset in 0..RECORDS {
        let value = large.as_deref().filter(|_| offset == 0).unwrap_or(value);
        batch.append(now_ms + offset % 2 * DELAY_MS, None, Some(value), &[]);
    }
    let records = batch.build();
    (0..PARTITIONS).try_for_each(|index| produce(connection, TOPIC, index, &records))
}
