// SPDX-License-Identifier: Apache-2.0
//! Links with little bandwidth, and links that fail in one direction.

use bytes::Bytes;

use super::cluster::Cluster;
use crate::quorum::QuorumSettings;

fn large_batch() -> Bytes {
    (0..4 << 20).map(|index: u32| (index % 251) as u8).collect()
}

/// Appends a large batch and a small one. Requires that all brokers get both within the time, with the same controller
/// and the same voters throughout.
fn replicate_large_batch(cluster: &mut Cluster, within_ms: u64) {
    let controller = cluster.active_controller().expect("a controller");
    let (voters, batch) = (cluster.voters(), large_batch());
    let offset = cluster.append_large(controller, batch.clone()).expect("there is space") - 1;
    let end = cluster.append(controller).expect("there is space");
    let is_done = |cluster: &Cluster| {
        assert_eq!((cluster.active_controller(), &cluster.voters()), (Some(controller), &voters));
        voters.iter().all(|id| cluster.member(*id).status().commit_end == end)
    };
    assert!(cluster.advance_until(within_ms, is_done).is_some(), "{}", cluster.history());
    assert!(voters.iter().all(|id| cluster.member(*id).storage().large_batches[&offset] == batch));
    assert!(cluster.silent.is_empty());
}

#[test]
fn a_batch_that_takes_longer_than_all_timeouts_arrives_and_no_voter_is_removed() {
    for brokers in [2, 3] {
        let mut cluster = Cluster::new(brokers, true);
        cluster.bytes_per_ms = 100;
        replicate_large_batch(&mut cluster, 45_000);
    }
}

#[test]
fn a_late_response_of_a_controller_that_sends_whole_batches_is_used() {
    let mut cluster = Cluster::new(3, true);
    (cluster.bytes_per_ms, cluster.sends_whole_batches) = (2_000, true);
    replicate_large_batch(&mut cluster, 10_000);
}

#[test]
fn a_voter_that_cannot_store_a_batch_makes_no_progress_by_fetching_its_parts_again() {
    let mut cluster = Cluster::new(2, true);
    let controller = cluster.active_controller().expect("a controller");
    cluster.set_disk_full(3 - controller, true);
    cluster.append_large(controller, large_batch()).expect("there is space");
    cluster.advance(QuorumSettings::default().session_timeout_ms + 1_000);
    assert_eq!(cluster.voters(), [controller]);
}

#[test]
fn a_controller_that_receives_nothing_is_replaced_although_it_announces_itself() {
    let mut cluster = Cluster::new(3, true);
    let deaf = cluster.active_controller().expect("a controller");
    cluster.deaf = Some(deaf);
    // The announcements begin after a session timeout.
    cluster.without_lease = (1..=3).collect();
    cluster.advance(15_000);
    for _ in 0..30 {
        cluster.advance(100);
        assert!((1..=3).all(|id| id == deaf || !cluster.member(id).status().in_contact), "{}", cluster.history());
    }
    cluster.without_lease.clear();
    cluster.advance(5_000);
    assert!(cluster.active_controller().is_some_and(|id| id != deaf), "{}", cluster.history());
}
