// SPDX-License-Identifier: Apache-2.0
//! The costs of a large cluster without a failure: heartbeats, the size of its metadata, and its connections.

use crate::brokers::Brokers;
use anyhow::{Result, ensure};
use odradek_metadata::{ControllerEffect, ControllerEvent, Heartbeat, Image};
use odradek_model::BrokerId;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Instant;

/// Heartbeats of each broker. Together they take milliseconds, far more than reading the clock.
const HEARTBEATS: u32 = 100;

#[derive(Debug, Serialize)]
pub(crate) struct RoutineCosts {
    /// Time of the controller's state machine for one heartbeat.
    heartbeat_seconds: f64,
    /// The size that the controller limits.
    metadata_bytes: usize,
    snapshot_bytes: u64,
    snapshot_load_seconds: f64,
    /// The most leaders from which one broker fetches.
    pub(crate) followed_leaders: usize,
}

pub(crate) fn measure(brokers: &mut Brokers, count: i32) -> Result<RoutineCosts> {
    let image = brokers.own.image().clone();
    let begun = Instant::now();
    for broker in (0..HEARTBEATS).flat_map(|_| image.brokers()) {
        let heartbeat = Heartbeat::new(broker.id, broker.epoch, image.end_offset());
        brokers.handle(ControllerEvent::MetadataReceived(broker.id, Some(image.end_offset())));
        let effects = brokers.handle(ControllerEvent::Heartbeat(0, heartbeat));
        ensure!(matches!(effects[..], [ControllerEffect::HeartbeatReply(_, Ok(_))]), "a heartbeat caused {effects:?}");
    }
    let heartbeat_seconds = begun.elapsed().as_secs_f64() / f64::from(HEARTBEATS) / f64::from(count);

    let snapshot_bytes = brokers.own.write_snapshot()?;
    let written = Instant::now();
    let loaded = brokers.own.load()?;
    let snapshot_load_seconds = written.elapsed().as_secs_f64();
    ensure!(loaded.partition_count() == image.partition_count(), "the snapshot lacks partitions");
    Ok(RoutineCosts {
        heartbeat_seconds,
        metadata_bytes: image.size(),
        snapshot_bytes,
        snapshot_load_seconds,
        followed_leaders: image.brokers().map(|broker| followed_leaders(&image, broker.id)).max().unwrap_or(0),
    })
}

fn followed_leaders(image: &Image, broker: BrokerId) -> usize {
    let leaders = image.partitions_on(broker).filter_map(|(_, _, partition)| partition.leader);
    leaders.filter(|leader| *leader != broker).collect::<BTreeSet<_>>().len()
}
