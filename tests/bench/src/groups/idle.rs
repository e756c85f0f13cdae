// SPDX-License-Identifier: Apache-2.0
//! Members that only send heartbeats, at the intervals that the broker sets. The requests are encoded here, since 10,000 real
//! clients do not fit on the machine.

use super::GroupsPlan;
use crate::warm_up::{self, WarmUp};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::keyed::Worker;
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

/// For texts of less than 127 bytes.
fn compact_string(text: &str) -> Vec<u8> {
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}

impl Member {
    /// A frame with ConsumerGroupHeartbeat, version 1 (ConsumerGroupHeartbeatRequest.json). A length of 0 stands for null.
    fn request(&self, topic: &str) -> Vec<u8> {
        // API key, version, correlation id, no client id, no tagged fields.
        let mut body = vec![0, 68, 0, 1, 0, 0, 0, 1, 255, 255, 0];
        body.extend(compact_string(&format!("idle-{}", self.number / GROUP_SIZE)));
        body.extend(compact_string(&format!("member-{:015}", self.number)));
        body.extend(self.epoch.to_be_bytes());
        // No instance id, no rack.
        body.extend([0, 0]);
        if self.epoch == 0 {
            // The rebalance timeout, one topic, no regex, no assignor, an empty list of partitions.
            body.extend([&300_000_i32.to_be_bytes()[..], &[2], &compact_string(topic), &[0, 0, 1]].concat());
        } else {
            body.extend(
                [&(-1_i32).to_be_bytes()[..], &[0, 0, 0], self.unacknowledged.as_deref().unwrap_or(&[0])].concat(),
            );
        }
        body.push(0);
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    }

    /// Returns whether the response has changed the member.
    fn apply(&mut self, response: &[u8]) -> Result<bool> {
        let mut rest = response;
        let mut take = |count: usize| rest.split_off(..count).context("the response is truncated");
        // Correlation id, tagged fields and throttle time.
        take(9)?;
        let error = i16::from_be_bytes(take(2)?.try_into()?);
        ensure!(error == 0, "ConsumerGroupHeartbeat failed with error {error}");
        for _error_message_and_member_id in 0..2 {
            let length = take(1)?[0];
            take(usize::from(length.saturating_sub(1)))?;
        }
        let epoch = i32::from_be_bytes(take(4)?.try_into()?);
        let interval = Duration::from_millis(u32::from_be_bytes(take(4)?.try_into()?).into());
        // Between the mark of a present assignment and two empty lists of tagged fields.
        self.unacknowledged = if let [1, partitions @ .., 0, 0] = rest { Some(partitions.to_vec()) } else { None };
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
