// SPDX-License-Identifier: Apache-2.0
//! Members that only send heartbeats, at the intervals that the broker sets. The requests are encoded here, since 10,000 real
//! clients do not fit on the machine.

use super::GroupsPlan;
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::keyed::Worker;
use odradek_harness::codec::{FrameReader, FrameWriter};
use odradek_harness::{Broker, Flavor, TIMEOUT, eventually};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

pub(super) const GROUP_SIZE: usize = 5;
/// Each has one request in flight, so the broker reads each heartbeat by itself, as with real clients.
pub(super) const CONNECTIONS: usize = 100;
/// The default of `group.consumer.heartbeat.interval.ms`. The joins are spread over it.
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// Far more than an assignment of one small topic, or an error message.
const MAX_RESPONSE_BYTES: usize = 1_024;

#[derive(Debug)]
pub(super) struct Figures {
    pub(super) cores: f64,
    pub(super) heartbeats_per_second: f64,
    pub(super) warm_up: WarmUp,
}

#[derive(Default)]
struct Counters {
    heartbeats: AtomicUsize,
    /// Responses with a new epoch or an assignment.
    changes: AtomicUsize,
}

struct Member {
    number: usize,
    epoch: i32,
    due: Instant,
    /// The encoded partitions that the next request reports as owned.
    unacknowledged: Option<Vec<u8>>,
}

impl Member {
    /// A frame with ConsumerGroupHeartbeat, version 1 (ConsumerGroupHeartbeatRequest.json).
    fn request(&self, topic: &str) -> Vec<u8> {
        let (group, member) = (format!("idle-{}", self.number / GROUP_SIZE), format!("member-{:015}", self.number));
        let request = FrameWriter::request(68, 1, None).no_tags().compact_string(&group).compact_string(&member);
        // No instance id, no rack.
        let request = request.int32(self.epoch).compact_null().compact_null();
        let request = if self.epoch == 0 {
            // The rebalance timeout, one topic, no regex, no assignor, an empty list of partitions.
            request.int32(300_000).compact_topic(topic).compact_null().compact_null().compact_length(0)
        } else {
            // A zero stands for null, which leaves a field unchanged.
            request.int32(-1).raw(&[0, 0, 0]).raw(self.unacknowledged.as_deref().unwrap_or(&[0]))
        };
        request.no_tags().finish()
    }

    /// Returns whether the response has changed the member.
    fn apply(&mut self, response: &[u8]) -> Result<bool> {
        let mut response = FrameReader(response);
        // Correlation id, tagged fields and throttle time.
        response.take(9)?;
        response.no_error("ConsumerGroupHeartbeat")?;
        let (_error_message, _member_id) = (response.compact_bytes()?, response.compact_bytes()?);
        let (epoch, interval) = (response.int32()?, Duration::from_millis(response.int32()?.try_into()?));
        // Between the mark of a present assignment and two empty lists of tagged fields.
        self.unacknowledged =
            if let [1, partitions @ .., 0, 0] = response.0 { Some(partitions.to_vec()) } else { None };
        // From the scheduled time, so that a stall does not gather the heartbeats.
        self.due += if self.unacknowledged.is_some() { Duration::ZERO } else { interval };
        Ok(std::mem::replace(&mut self.epoch, epoch) != epoch || self.unacknowledged.is_some())
    }
}

fn send_heartbeats(
    address: &str,
    topic: &str,
    members: &mut [Member],
    counters: &Counters,
    stop: &AtomicBool,
) -> Result<()> {
    let mut stream = TcpStream::connect_timeout(&address.parse()?, TIMEOUT)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let (mut size, mut buffer) = ([0; 4], [0; MAX_RESPONSE_BYTES]);
    while !stop.load(Ordering::Relaxed) {
        let member = members.iter_mut().min_by_key(|member| member.due).context("a connection without members")?;
        std::thread::sleep(member.due.saturating_duration_since(Instant::now()));
        stream.write_all(&member.request(topic))?;
        stream.read_exact(&mut size)?;
        let response = buffer.get_mut(..u32::from_be_bytes(size) as usize).context("the response is too large")?;
        stream.read_exact(response)?;
        counters.changes.fetch_add(member.apply(response)?.into(), Ordering::Relaxed);
        counters.heartbeats.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// Waits until all groups are stable, warms the broker, and measures.
pub(super) fn measure(broker: &Broker, flavor: Flavor, topic: &'static str, plan: &GroupsPlan) -> Result<Figures> {
    let (members, duration) = (plan.idle_members, plan.idle_time);
    let (counters, begun) = (Arc::new(Counters::default()), Instant::now());
    let mut connections = Vec::new();
    for first in 0..CONNECTIONS {
        let due = |number| begun + MAX_INTERVAL.mul_f64(number as f64 / members as f64);
        let member = |number: usize| Member { number, epoch: 0, due: due(number), unacknowledged: None };
        let mut members: Vec<Member> = (first..members).step_by(CONNECTIONS).map(member).collect();
        let (address, counters) = (broker.bootstrap(), Arc::clone(&counters));
        connections.push(Worker::start("idle-members", move |stop| {
            send_heartbeats(&address, topic, &mut members, &counters, stop)
        })?);
    }
    let changes = || counters.changes.load(Ordering::Relaxed);
    let settled = eventually(2 * TIMEOUT, || {
        let before = changes();
        std::thread::sleep(2 * MAX_INTERVAL);
        ensure!(changes() == before, "the groups still rebalance");
        Ok(before)
    })?;
    let warm_up =
        warm_up::until_stable(flavor, plan.quick, |_| warm_up::background_round(|| Ok(broker.usage()?.cpu_seconds)))?;
    let cpu_seconds = broker.usage()?.cpu_seconds;
    counters.heartbeats.store(0, Ordering::Relaxed);
    std::thread::sleep(duration);
    let figures = Figures {
        cores: (broker.usage()?.cpu_seconds - cpu_seconds) / duration.as_secs_f64(),
        heartbeats_per_second: counters.heartbeats.load(Ordering::Relaxed) as f64 / duration.as_secs_f64(),
        warm_up,
    };
    ensure!(changes() == settled, "groups of idle members have rebalanced");
    for connection in connections {
        connection.finish()??;
    }
    Ok(figures)
}
