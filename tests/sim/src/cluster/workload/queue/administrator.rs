// SPDX-License-Identifier: Apache-2.0
//! Configures, describes and resets the queue, and changes its topics more often than the cluster's administrator does.

use odradek_metadata::{
    ACCEPTS_DEAD_LETTERS, AlterSettings, ControllerCommand, CreatePartitions, NewPartitions, ResourceChanges,
    SettingOperation, SettingsResource,
};
use odradek_wire::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
};

use super::{Context, DEAD_LETTERS, GROUP, JOBS, Phase};
use crate::cluster::message::{QueueRequest, Request};
use crate::cluster::profile::QueueProfile;
use crate::cluster::workload::administrator::reassign;

#[derive(Debug, Default)]
pub(in crate::cluster) struct QueueAdministrator {
    due: u64,
    /// Whether the dead letter topic rejects letters, according to the newest metadata.
    pub(in crate::cluster) are_letters_blocked: bool,
}

impl QueueAdministrator {
    pub(super) fn poll(&mut self, context: &mut Context) {
        if context.now < self.due {
            return;
        }
        self.due = context.now + context.metadata.random.between(100, 600);
        let (queue, choice) = (context.queue, context.metadata.random.between(0, 99));
        match (context.phase, choice) {
            (Phase::Configuring, _) => configure(context),
            (Phase::Counting | Phase::Draining, _) if self.are_letters_blocked => accept_letters(context, true),
            (Phase::Working | Phase::Paused, 0..10) if queue.blocks_dead_letters => accept_letters(context, choice < 3),
            (Phase::Working, 10..22) if context.has_faults || choice < 12 => replace_replica(context),
            (Phase::Paused, 10..16) => add_partition(context),
            (Phase::Paused, 20..38) if queue.resets => reset(context),
            (Phase::Paused, 38..52) if queue.resets => {
                let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: JOBS.into() }];
                context.call_coordinator(QueueRequest::Delete(DeleteShareGroupOffsetsRequest {
                    group_id: GROUP.into(),
                    topics,
                }));
            }
            (Phase::Counting | Phase::Draining, _) | (_, 75..) => {
                let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: GROUP.into(), topics: None }];
                context.call_coordinator(QueueRequest::Describe(DescribeShareGroupOffsetsRequest { groups }));
            }
            _ => {}
        }
    }
}

fn send(context: &mut Context, command: ControllerCommand) {
    let to = context.metadata.random.between(0, context.brokers as u64 - 1) as usize;
    context.call(to, Request::Admin(command));
}

fn alter(context: &mut Context, resource: SettingsResource, settings: &[(&str, &dyn ToString)]) {
    let changes =
        settings.iter().map(|&(name, value)| (name.to_owned(), SettingOperation::Set(Some(value.to_string()))));
    let resources = vec![ResourceChanges { resource, changes: changes.collect(), replace_all: false }];
    send(context, ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false }));
}

fn configure(context: &mut Context) {
    let queue = context.queue;
    let settings: [(&str, &dyn ToString); _] = [
        ("errors.deadletterqueue.topic.name", if queue.has_dead_letters { &DEAD_LETTERS } else { &"" }),
        ("share.auto.offset.reset", if queue.starts_at_latest { &"latest" } else { &"earliest" }),
        ("share.delay.by.timestamp", &queue.has_delays),
        ("share.delivery.count.limit", &queue.delivery_limit),
        ("share.isolation.level", &"read_committed"),
        ("share.record.lock.duration.ms", &queue.lock_ms),
        ("share.retry.backoff.max.ms", &QueueProfile::MAX_BACKOFF_MS),
        ("share.retry.backoff.ms", &queue.backoff_ms),
    ];
    alter(context, SettingsResource::Group(GROUP.to_owned()), &settings);
}

fn accept_letters(context: &mut Context, accepts: bool) {
    alter(context, SettingsResource::Topic(DEAD_LETTERS.to_owned()), &[(ACCEPTS_DEAD_LETTERS, &accepts)]);
}

/// Moves a partition to two random brokers. Its leader epoch rises even if only the follower is replaced.
fn replace_replica(context: &mut Context) {
    // A third replica would keep the logs of the first partition from diverging.
    let Some(key) = context.pick_partition(&[JOBS]).filter(|key| key.partition > 0 || !context.queue.diverges) else {
        return;
    };
    let (random, brokers) = (&mut context.metadata.random, context.brokers as u64);
    let first = random.between(0, brokers - 1);
    let second = (first + random.between(1, brokers - 1)) % brokers;
    send(context, reassign(JOBS, key.partition, Some(vec![first as i32, second as i32])));
}

fn add_partition(context: &mut Context) {
    let count = (context.partitions(&[JOBS]).len() as i32 + 1).min(4);
    let topics = vec![NewPartitions { topic: JOBS.to_owned(), count, assignments: None }];
    let placement_seed = context.metadata.random.number();
    send(
        context,
        ControllerCommand::CreatePartitions(CreatePartitions { topics, validate_only: false, placement_seed }),
    );
}

/// Resets one partition to its start, to its end, or to an offset that is often in between.
fn reset(context: &mut Context) {
    let Some(key) = context.pick_partition(&[JOBS]) else { return };
    let middle = context.metadata.random.between(1, 60) as i64;
    let start_offset = context.metadata.random.pick(&[0, middle, middle, 1_000_000]);
    let partitions = vec![AlterShareGroupOffsetsRequestPartition { partition_index: key.partition, start_offset }];
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name: JOBS.into(), partitions }];
    context.call_coordinator(QueueRequest::Reset(AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics }));
}
