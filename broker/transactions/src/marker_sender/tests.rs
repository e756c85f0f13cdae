// SPDX-License-Identifier: Apache-2.0
//! Markers for partitions of two brokers.

use odradek_model::{ProducerIdAndEpoch, TransactionVersion};

use super::MarkerOutcome::{Failed, Fenced, Obsolete, Written};
use super::*;

fn partitions(topic: &str, indexes: &[i32]) -> TopicPartitions {
    [(Arc::from(topic), indexes.iter().copied().collect())].into()
}

/// The markers of a transaction in the partitions of topic `t`.
fn markers(producer_id: ProducerId, indexes: &[i32]) -> SendMarkers {
    let producer = ProducerIdAndEpoch { id: producer_id, epoch: 1 };
    SendMarkers {
        transaction: EndedTransaction { transactional_id: format!("x{producer_id}").into(), producer, ended_ms: 5 },
        is_commit: true,
        version: TransactionVersion::V2,
        partitions: partitions("t", indexes),
    }
}

/// Partition 0 and 1 are on broker 0 and 1; partition 8 has no leader, partition 9 is deleted.
fn leader(_: &str, partition: i32) -> PartitionLeader {
    match partition {
        8 => PartitionLeader::Unknown,
        9 => PartitionLeader::Deleted,
        _ => PartitionLeader::Broker(BrokerId(partition % 2)),
    }
}

/// The outputs as text: `to 0: x1 t[0]` is a request, `x1 t[0]` a report.
fn poll(sender: &mut MarkerSender, now: i64) -> Vec<String> {
    let text = |id: ProducerId, partitions: &TopicPartitions| {
        let partitions: Vec<String> = partitions.iter().map(|(topic, indexes)| format!("{topic}{indexes:?}")).collect();
        format!("x{id} {}", partitions.join(" "))
    };
    let outputs = sender.poll(leader, MonotonicTime(now));
    let texts = outputs.iter().map(|output| match output {
        MarkerOutput::Send(request) => {
            let markers: Vec<String> = request.markers.iter().map(|(m, p)| text(m.producer.id, p)).collect();
            format!("to {}: {}", request.broker.0, markers.join(", "))
        }
        MarkerOutput::Written { transaction, partitions } => text(transaction.producer.id, partitions),
    });
    texts.collect()
}

fn responses(outcomes: &[(ProducerId, i32, MarkerOutcome)]) -> Vec<MarkerResponse> {
    let response =
        |&(producer_id, partition, outcome)| MarkerResponse { producer_id, topic: "t".into(), partition, outcome };
    outcomes.iter().map(response).collect()
}

#[test]
fn a_broker_has_one_request_at_a_time_and_transactions_share_it() {
    let mut sender = MarkerSender::default();
    sender.add(markers(1, &[0, 1]), 7, MonotonicTime(0));
    assert_eq!(poll(&mut sender, 0), ["to 0: x1 t{0}", "to 1: x1 t{1}"]);
    sender.add(markers(2, &[0, 2]), 7, MonotonicTime(0));
    sender.add(markers(3, &[0]), 7, MonotonicTime(0));
    assert!(poll(&mut sender, 0).is_empty());
    sender.responded(BrokerId(0), Some(&responses(&[(1, 0, Written)])), MonotonicTime(5));
    assert_eq!(poll(&mut sender, 5), ["x1 t{0}", "to 0: x2 t{0, 2}, x3 t{0}"]);
    sender.responded(BrokerId(1), Some(&responses(&[(1, 1, Written)])), MonotonicTime(5));
    assert_eq!(poll(&mut sender, 5), ["x1 t{1}"]);
}

#[test]
fn a_marker_that_cannot_be_written_is_retried_alone_until_its_partition_has_it_or_is_deleted() {
    let mut sender = MarkerSender::default();
    sender.add(markers(1, &[0, 2, 8, 9]), 7, MonotonicTime(0));
    assert_eq!(poll(&mut sender, 0), ["x1 t{9}", "to 0: x1 t{0, 2}"]);
    sender.responded(BrokerId(0), Some(&responses(&[(1, 0, Failed), (1, 2, Written)])), MonotonicTime(5));
    sender.add(markers(2, &[0]), 7, MonotonicTime(5));
    assert_eq!(poll(&mut sender, 5), ["x1 t{2}", "to 0: x2 t{0}"]);
    // A disconnect, after which both share a request.
    sender.responded(BrokerId(0), None, MonotonicTime(5));
    assert!(poll(&mut sender, 24).is_empty());
    assert_eq!(sender.next_deadline(), Some(MonotonicTime(25)));
    assert_eq!(poll(&mut sender, 25), ["to 0: x1 t{0}, x2 t{0}"]);
    sender.responded(BrokerId(0), Some(&responses(&[(1, 0, Written), (2, 0, Written)])), MonotonicTime(30));
    assert_eq!(poll(&mut sender, 30), ["x1 t{0}", "x2 t{0}"]);
    // Partition 8 gets a leader.
    assert_eq!(sender.unassigned_count(), 1);
    let outputs = sender.poll(|_, _| PartitionLeader::Broker(BrokerId(3)), MonotonicTime(1_000));
    assert!(matches!(&*outputs, [MarkerOutput::Send(MarkerRequest { broker: BrokerId(3), .. })]));
}

#[test]
fn a_fenced_marker_ends_the_attempts_for_its_transaction_only() {
    let mut sender = MarkerSender::default();
    sender.add(markers(1, &[0, 1, 8]), 7, MonotonicTime(0));
    sender.add(markers(2, &[0]), 7, MonotonicTime(0));
    assert_eq!(poll(&mut sender, 0), ["to 0: x1 t{0}, x2 t{0}", "to 1: x1 t{1}"]);
    sender.responded(BrokerId(0), Some(&responses(&[(1, 0, Fenced), (2, 0, Failed)])), MonotonicTime(5));
    sender.responded(BrokerId(1), Some(&responses(&[(1, 1, Written)])), MonotonicTime(5));
    assert_eq!(poll(&mut sender, 1_000), ["to 0: x2 t{0}"]);
}

#[test]
fn a_producer_cannot_keep_its_commit_unfinished_with_an_invented_epoch() {
    let mut sender = MarkerSender::default();
    sender.add(markers(1, &[0]), 7, MonotonicTime(0));
    assert_eq!(poll(&mut sender, 0), ["to 0: x1 t{0}"]);
    sender.responded(BrokerId(0), Some(&responses(&[(1, 0, Obsolete)])), MonotonicTime(5));
    assert_eq!(poll(&mut sender, 5), ["x1 t{0}"]);
}

/// KAFKA-16352: the coordinator moved away and back while the markers were out.
#[test]
fn a_late_response_does_not_count_for_the_markers_of_a_later_coordinator() {
    let mut sender = MarkerSender::default();
    sender.add(markers(1, &[0]), 7, MonotonicTime(0));
    assert_eq!(poll(&mut sender, 0), ["to 0: x1 t{0}"]);
    sender.retain(|_| false);
    sender.add(markers(1, &[0]), 9, MonotonicTime(0));
    sender.responded(BrokerId(0), Some(&responses(&[(1, 0, Fenced)])), MonotonicTime(5));
    let outputs = sender.poll(leader, MonotonicTime(5));
    let [MarkerOutput::Send(request)] = &*outputs else { panic!("{outputs:?}") };
    assert_eq!(request.markers[0].0.coordinator_epoch, 9);
    sender.responded(BrokerId(0), Some(&responses(&[(1, 0, Written)])), MonotonicTime(9));
    assert_eq!(poll(&mut sender, 9), ["x1 t{0}"]);
}
