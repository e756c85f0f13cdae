// SPDX-License-Identifier: Apache-2.0
//! Tests that cordoned brokers hand over the Lease, leave it to other brokers, and stop being voters.

use super::cluster::Cluster;
use crate::quorum::QuorumSettings;

/// A controller checks the voters this often.
fn check_interval_ms() -> u64 {
    QuorumSettings::default().retry_backoff_ms
}

#[test]
fn a_cordoned_controller_hands_over_and_loses_its_vote_until_the_cordon_ends() {
    for (n, watch) in [(2, true), (2, false), (3, true), (3, false), (5, true)] {
        let mut cluster = Cluster::new(n, watch);
        let first = cluster.active_controller().expect("a controller");
        cluster.cordon(&[first]);
        let ms = cluster.advance_to_next_controller(first);
        assert!(ms <= check_interval_ms() + 100, "{ms} ms, {n} brokers\n{}", cluster.history());
        let next = cluster.active_controller();
        let has_left = |cluster: &Cluster| !cluster.voters().contains(&first);
        assert!(cluster.advance_until(2_000, has_left).is_some(), "{}", cluster.history());
        cluster.advance(60_000);
        assert_eq!(cluster.active_controller(), next);
        // Of four brokers that are not cordoned, three are voters.
        assert_eq!(cluster.voters().len(), if n == 5 { 3 } else { n as usize - 1 }, "{}", cluster.history());
        assert!(has_left(&cluster) && cluster.agrees());
        cluster.cordon(&[]);
        cluster.advance(5_000);
        assert_eq!((cluster.active_controller(), cluster.voters().len()), (next, n as usize), "{}", cluster.history());
    }
}

#[test]
fn a_cordoned_voter_leaves_the_lease_of_a_dead_controller_to_the_other_one() {
    for cordoned_index in 0..2 {
        let mut cluster = Cluster::new(3, true);
        let dead = cluster.active_controller().expect("a controller");
        let others: Vec<_> = (1..=3).filter(|id| *id != dead).collect();
        let (cordoned, successor) = (others[cordoned_index], others[1 - cordoned_index]);
        // The controller dies before it removes the cordoned voter.
        cluster.cordon(&[cordoned]);
        cluster.kill(dead, |_| 1);
        cluster.advance_to_next_controller(dead);
        assert_eq!(cluster.active_controller(), Some(successor), "{}", cluster.history());
    }
}

#[test]
fn a_cordoned_controller_goes_on_if_no_other_voter_acquires_the_lease() {
    let mut cluster = Cluster::new(3, false);
    let first = cluster.active_controller().expect("a controller");
    cluster.without_lease.extend((1..=3).filter(|id| *id != first));
    cluster.cordon(&[first]);
    let stepped_down = |cluster: &Cluster| cluster.active_controller().is_none();
    assert!(cluster.advance_until(1_000, stepped_down).is_some(), "{}", cluster.history());
    let settings = QuorumSettings::default();
    let is_back = |cluster: &Cluster| cluster.active_controller() == Some(first);
    let ms = cluster.advance_until(60_000, is_back).expect("it acquires the Lease again");
    assert!(ms >= settings.session_timeout_ms && ms <= settings.session_timeout_ms + 1_000, "{ms} ms");
    let keeps_lease_ms = settings.replace_voter_after_ms - settings.session_timeout_ms - 2_000;
    assert_eq!(cluster.advance_until(keeps_lease_ms, stepped_down), None, "{}", cluster.history());
    cluster.without_lease.clear();
    cluster.advance_to_next_controller(first);
}

#[test]
fn if_all_brokers_are_cordoned_nothing_changes() {
    let mut cluster = Cluster::new(3, true);
    let (controller, epoch) = (cluster.active_controller(), cluster.lease.as_ref().map(|view| view.epoch));
    cluster.cordon(&[1, 2, 3]);
    cluster.advance(60_000);
    assert_eq!((cluster.active_controller(), cluster.voters()), (controller, vec![1, 2, 3]));
    assert_eq!(cluster.lease.as_ref().map(|view| view.epoch), epoch);
}
