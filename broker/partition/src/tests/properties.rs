// SPDX-License-Identifier: Apache-2.0
//! The properties that must hold in every state of the cluster, and across every step from one state to the next.

use odradek_model::{BrokerId, LeaderEpoch, Offset};

use super::cluster::Cluster;
use super::controller::all_brokers;
use crate::{Isolation, OffsetSpec, Partition};

/// Committed records by leader epoch, from offset 0 on: those below the high watermark of a leader whose ISR had
/// its minimum, so that they may have been acknowledged or read.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Committed(Vec<LeaderEpoch>);

/// Checks a step, and notes which records it committed.
pub(super) fn check_step(before: &Cluster, after: &mut Cluster) -> Result<(), String> {
    for id in all_brokers() {
        let Some(replica) = after.replica(id) else { continue };
        let high_watermark = replica.high_watermark();
        let was = before.replica(id).filter(|was| was.leader_epoch() <= replica.leader_epoch());
        if replica.leadership().is_some() {
            // Also if this step started the leadership, since that does not truncate the log.
            let before = was.map_or(0, Partition::high_watermark);
            if before > high_watermark {
                return Err(format!("the high watermark of leader {id:?} fell from {before} to {high_watermark}"));
            }
            if high_watermark > before {
                note_committed(after, id, high_watermark)?;
            }
        }
        check_one_change_at_a_time(before, after, id)?;
    }
    after.check_hand_overs()?;
    after.check_mirror()?;
    check_state(after)
}

fn note_committed(cluster: &mut Cluster, leader: BrokerId, high_watermark: Offset) -> Result<(), String> {
    let log = cluster.broker(leader).log.contents().records[..high_watermark as usize].to_vec();
    let known = cluster.committed.0.len().min(log.len());
    if cluster.committed.0[..known] != log[..known] {
        return Err(format!("leader {leader:?} commits {log:?}, but {:?} is committed", cluster.committed.0));
    }
    if log.len() > known {
        cluster.committed.0 = log;
    }
    Ok(())
}

/// A pending change may be replaced only by another attempt at it, by newer metadata, or by a refusal that leaves
/// nothing in flight. The response to a hand-over may follow such a refusal in the same step.
fn check_one_change_at_a_time(before: &Cluster, after: &Cluster, id: BrokerId) -> Result<(), String> {
    let pending = |cluster: &Cluster| cluster.replica(id).and_then(Partition::pending_isr_change).cloned();
    let (Some(was), Some(is)) = (pending(before), pending(after)) else { return Ok(()) };
    let same = was.in_sync == is.in_sync && was.partition_epoch == is.partition_epoch && was.attempt <= is.attempt;
    let follows_refusal = is.hand_over.is_some() && before.controller.has_settled(&was);
    if (same && was.hand_over == is.hand_over)
        || follows_refusal
        || (is.leader_epoch, is.partition_epoch) > (was.leader_epoch, was.partition_epoch)
    {
        return Ok(());
    }
    Err(format!("{id:?} proposes {is:?} while {was:?} is pending"))
}

fn check_state(cluster: &Cluster) -> Result<(), String> {
    let metadata = &cluster.controller.now;
    let committed = &cluster.committed.0;
    // Each replica that may be elected has all committed records at their offsets.
    let short_of_minimum = metadata.in_sync.len() < cluster.controller.min_in_sync;
    let electable = metadata.in_sync.iter().chain(metadata.eligible.iter().filter(|_| short_of_minimum));
    for id in electable {
        let log = &cluster.broker(*id).log.contents().records;
        if !log.starts_with(committed) {
            return Err(format!("{committed:?} is committed, but {id:?} may be elected with {log:?}"));
        }
    }
    // Records below a replica's high watermark are committed, so replicas are equal below their high watermarks.
    for id in all_brokers() {
        let Some(replica) = cluster.replica(id) else { continue };
        let visible = &cluster.broker(id).log.contents().records[..replica.high_watermark() as usize];
        if !committed.starts_with(visible) {
            return Err(format!("consumers of {id:?} see {visible:?}, but {committed:?} is committed"));
        }
    }
    // The leader's end offset for consumers is never below the committed records.
    let leader = metadata.leader.and_then(|leader| cluster.replica(leader));
    if let Some(leader) = leader.filter(|leader| leader.leader_epoch() == metadata.leader_epoch)
        && let Ok(view) = leader.view(None)
        && let Ok(visible) = view.list_offset(OffsetSpec::Latest, Isolation::ReadUncommitted)
        && visible.offset < committed.len() as Offset
    {
        return Err(format!(
            "consumers of the leader see an end of {}, but {} is committed",
            visible.offset,
            committed.len()
        ));
    }
    all_brokers().try_for_each(|id| check_confirmed(cluster, id))
}

/// The same holds for any replica that believes to lead and whose read quorum is met.
fn check_confirmed(cluster: &Cluster, id: BrokerId) -> Result<(), String> {
    let Some(leader) = cluster.replica(id) else { return Ok(()) };
    let Ok(quorum) = leader.read_quorum(None) else { return Ok(()) };
    let epoch_of = |id| cluster.replica(id).map(Partition::leader_epoch);
    let confirms = |other| epoch_of(other).is_some_and(|epoch| (0..=leader.leader_epoch()).contains(&epoch));
    let committed = cluster.committed.0.len() as Offset;
    if quorum.is_met(confirms)
        && let Ok(visible) = leader
            .view(None)
            .map_err(|error| error.to_string())?
            .list_offset(OffsetSpec::Latest, Isolation::ReadUncommitted)
        && visible.offset < committed
    {
        return Err(format!(
            "the read quorum of {id:?} is met with an end of {}, but {committed} is committed",
            visible.offset
        ));
    }
    Ok(())
}

/// After all faults have ended, all replicas are in sync and equal, and everything is committed.
pub(super) fn check_healed(cluster: &Cluster) -> Result<(), String> {
    let metadata = &cluster.controller.now;
    if metadata.in_sync.len() < all_brokers().count() {
        return Err(format!("not all replicas are in sync: {metadata:?}"));
    }
    if metadata.hand_over.is_some() {
        return Err(format!("a hand-over does not end: {metadata:?}"));
    }
    let leader = metadata.leader.ok_or("there is no leader")?;
    let log = cluster.broker(leader).log.contents().records.clone();
    for id in all_brokers() {
        let replica = cluster.replica(id).ok_or("a broker is down")?;
        let own = &cluster.broker(id).log.contents().records;
        if *own != log || replica.high_watermark() != log.len() as Offset {
            return Err(format!("{id:?} has {own:?} up to {}, the leader {log:?}", replica.high_watermark()));
        }
        if replica.is_handing_over() {
            return Err(format!("{id:?} waits for the end of a hand-over"));
        }
        if replica.pending_isr_change().is_some() {
            return Err(format!("{id:?} waits for an ISR change"));
        }
    }
    Ok(())
}
