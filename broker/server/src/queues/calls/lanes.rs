// SPDX-License-Identifier: Apache-2.0
//! Sends calls to other brokers, over several independent lanes per broker. Each lane keeps one request in flight, and
//! its next request carries the calls that have arrived in the meantime.
use std::collections::HashMap;
use std::sync::Arc;

use odradek_model::BrokerId;
use odradek_peers::PeerLane;
use odradek_platform::task_set::TaskSet;
use odradek_wire::private::{ShareCall, ShareCallsRequest};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::answers::{answer, lane_of};
use crate::queues::client::TIMEOUT;
use crate::queues::{MAX_QUEUED_CALLS, QueuedCall, Queues};

/// A request takes no further call at this size: a sixteenth of the receiver's memory for private requests.
const FULL_REQUEST_BYTES: usize = 1 << 20;
/// What a load counts for. So a response has at most 64 states, 60 MB if all have the maximum size.
const LOAD_BYTES: usize = FULL_REQUEST_BYTES / 64;

/// Passes each call to the task of its lane, or answers it if it is for this broker.
pub(crate) async fn run(queues: Arc<Queues>, mut queue: mpsc::Receiver<QueuedCall>) {
    // Four for each broker.
    let mut lanes = HashMap::new();
    let mut tasks = TaskSet::default();
    while let Some(queued) = queue.recv().await {
        while let Some(ended) = tasks.try_join_next() {
            // A panic fails the calls of its task; a lane starts again.
            if ended.is_err() {
                lanes.retain(|_, lane: &mut mpsc::Sender<QueuedCall>| !lane.is_closed());
            }
        }
        let (queues, to, lane) = (Arc::clone(&queues), queued.to, lane_of(&queued.call));
        if to != queues.replicas.id {
            let sender = lanes.entry((to, lane)).or_insert_with(|| {
                let (sender, calls) = mpsc::channel(MAX_QUEUED_CALLS);
                tasks.spawn(run_lane(queues, to, lane, calls));
                sender
            });
            // A full lane fails the call, and does not hold up other lanes.
            let _ = sender.try_send(queued);
        } else if tasks.len() < MAX_QUEUED_CALLS {
            tasks.spawn(async move {
                if let Ok(answered) = timeout(TIMEOUT, answer(&queues, queued.call)).await {
                    let _ = queued.answer.send(answered);
                }
            });
        }
    }
}

async fn run_lane(queues: Arc<Queues>, to: BrokerId, lane: PeerLane, mut queue: mpsc::Receiver<QueuedCall>) {
    while let Some(first) = queue.recv().await {
        let (mut calls, mut callers, mut bytes) = (Vec::new(), Vec::new(), 0);
        let waiting = std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()));
        for QueuedCall { call, answer, .. } in waiting.filter(|queued| !queued.answer.is_closed()) {
            let returns_state = matches!(call.kind, ShareCall::LOAD | ShareCall::PREVIEW);
            bytes += if returns_state { LOAD_BYTES } else { size_of::<ShareCall>() };
            bytes += call.group.len() + call.batch.len() + size_of_val(&call.change.ranges[..]);
            bytes += call.log.as_ref().map_or(0, |log| size_of_val(&log.epochs[..]));
            calls.push(call);
            callers.push(answer);
            if bytes >= FULL_REQUEST_BYTES {
                break;
            }
        }
        if calls.is_empty() {
            continue;
        }
        match queues.peers.call(to, lane, &ShareCallsRequest { calls }, TIMEOUT).await {
            Ok(response) => {
                callers.into_iter().zip(response.answers).for_each(|(caller, answer)| _ = caller.send(answer));
            }
            Err(error) => tracing::debug!(broker = to.0, ?lane, %error, "calls for share groups failed"),
        }
    }
}
