// SPDX-License-Identifier: Apache-2.0
//! The state of a Cluster for the pages of the console, in the words of `odradek status`.
use jiff::Timestamp;
use odradek_console::{Balancing, BalancingMove, ClusterStatus, Condition};

use super::summary::Summary;
use super::text;
use crate::kubectl::resource::Resource;

pub(crate) fn for_console(resource: Resource) -> ClusterStatus {
    let summary = Summary::new(resource);
    let milliseconds = |time: Option<String>| Some(time?.parse::<Timestamp>().ok()?.as_millisecond());
    let rollout = summary.running_rollout().map(text::rollout_text);
    let rebalance = summary.running_rebalance().map(text::rebalance_text);
    let balancing = summary.balancing().cloned().map(|automatic| {
        let moves = automatic
            .moves
            .into_iter()
            .map(|moved| BalancingMove { time_ms: milliseconds(moved.time), description: moved.description });
        Balancing { reason: automatic.reason, message: automatic.message, moves: moves.collect() }
    });
    let conditions = summary.conditions.into_iter().map(|found| Condition {
        type_: found.type_,
        status: found.status,
        ok: found.ok,
        reason: found.reason,
        message: found.message,
        since_ms: milliseconds(found.since),
    });
    ClusterStatus {
        name: summary.name,
        namespace: summary.namespace,
        ready: summary.ready,
        reason: summary.reason,
        message: summary.message,
        since_ms: milliseconds(summary.since),
        version: summary.version,
        controller: summary.controller,
        rollout,
        rebalance,
        balancing,
        conditions: conditions.collect(),
    }
}
