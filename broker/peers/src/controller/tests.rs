// SPDX-License-Identifier: Apache-2.0
//! Tests the order and the bounds of the metadata node's queue, and the status that the node publishes.

use odradek_metadata::{AllocateProducerIds, DeleteTopics};

use super::*;

fn heartbeat() -> Heartbeat {
    let broker_id = BrokerId(0);
    Heartbeat::new(broker_id, 1, 0)
}

fn of_broker() -> ControllerCommand {
    AllocateProducerIds { broker_id: BrokerId(0), broker_epoch: 1 }.into()
}

/// The kinds of the waiting events in the order in which the thread gets them, each with the number of repetitions.
fn take_all(inbox: &ControllerInbox) -> Vec<(&'static str, usize)> {
    let mut kinds = Vec::new();
    while let NextEvent::Event(event) = inbox.next(Duration::ZERO) {
        kinds.push(match event {
            NodeEvent::Heartbeat(..) => "heartbeat",
            NodeEvent::Command(command, _) if *command == of_broker() => "broker",
            NodeEvent::Command(..) => "client",
            NodeEvent::ConnectionLost(_) => "message",
            _ => "outcome",
        });
    }
    kinds.chunk_by(|one, other| one == other).map(|same| (same[0], same.len())).collect()
}

#[tokio::test]
async fn each_kind_of_event_has_its_own_bound_and_clients_come_last() {
    let (handle, inbox) = channel();
    let client = Flow::new(None, [127, 0, 0, 1].into());
    let flood = || handle.queue_command(Some(&client), DeleteTopics { topics: Vec::new() }.into()).unwrap();
    let mut replies: Vec<_> = (0..2000).map(|_| flood()).collect();
    assert_eq!(wait_for_reply(replies.pop().unwrap()).await.unwrap_err(), ControllerError::Busy);
    for _ in 0..2000 {
        drop(handle.queue_command(None, of_broker()));
    }
    for _ in 0..2000 {
        handle.connection_lost(BrokerId(1));
        drop(handle.queue_heartbeat(heartbeat()));
    }
    assert_eq!(handle.heartbeat(heartbeat()).await, Err(ControllerError::Busy));
    handle.send_outcome(NodeEvent::Quorum(Box::new(QuorumInput::ImageLoaded)));
    let urgent = [
        ("heartbeat", MAX_QUEUED_HEARTBEATS),
        ("broker", MAX_QUEUED_COMMANDS),
        ("message", MAX_QUEUED_MESSAGES),
        ("outcome", 1),
    ];
    assert_eq!(inbox.urgent_events(), urgent.iter().map(|(_, count)| count).sum::<usize>());
    assert_eq!(take_all(&inbox), [&urgent[..], &[("client", 1024)]].concat());
}

#[tokio::test]
async fn each_end_of_the_queue_notices_that_the_other_is_gone() {
    let (handle, inbox) = channel();
    let waiting = handle.queue_heartbeat(heartbeat()).unwrap();
    drop(inbox);
    assert_eq!(wait_for_reply(waiting).await, Err(ControllerError::Stopped));
    assert_eq!(handle.heartbeat(heartbeat()).await, Err(ControllerError::Stopped));

    let (handle, inbox) = channel();
    handle.clone().connection_lost(BrokerId(1));
    assert!(matches!(inbox.next(Duration::MAX), NextEvent::Event(_)));
    assert!(matches!(inbox.next(Duration::ZERO), NextEvent::TimedOut));
    drop(handle);
    assert!(matches!(inbox.next(Duration::MAX), NextEvent::Closed));
}

#[test]
fn only_a_change_of_the_controller_notifies() {
    let (handle, inbox) = channel();
    let mut status = handle.status();
    let renewed = ControllerStatus { lease_answered_at: Some(Instant::now()), ..ControllerStatus::default() };
    inbox.publish_status(renewed.clone());
    assert!(!status.has_changed().unwrap());
    assert_eq!(*status.borrow(), renewed);
    inbox.publish_status(ControllerStatus { epoch: 1, ..renewed });
    assert!(status.has_changed().unwrap());
    assert_eq!(status.borrow_and_update().epoch, 1);
}
