// SPDX-License-Identifier: Apache-2.0
//! How long a failover of the controller takes, if a message takes 1 ms and a call of the Lease 10 ms.

use super::cluster::{Cluster, LEASE_MS, MESSAGE_MS, PROBE_TIMEOUT_MS};
use super::storage::TestStorage;
use crate::quorum::{MemberRole, QuorumInput, QuorumSettings};

/// From the death of a process to the failed probe: a reset and a refused connection.
const PROBE_MS: u64 = 3 * MESSAGE_MS;
/// A request and its response.
const REQUEST_MS: u64 = 2 * MESSAGE_MS;
/// The new controller announces itself, a voter fetches the epoch record, and its next fetch acknowledges it.
const COMMIT_MS: u64 = 4 * MESSAGE_MS;
/// An acquisition that is based on an old view conflicts, and is repeated on the newer one. That view is read
/// meanwhile, or afterwards if the dead controller's last write came in between.
const STALE_VIEW_MS: u64 = 2 * LEASE_MS;

/// Times at which the controller dies: during and between its renewals and the voters' reads of the Lease.
fn times_of_death() -> impl Iterator<Item = u64> {
    (0..QuorumSettings::default().lease_poll_interval_ms).step_by(233)
}

#[test]
fn three_and_five_voters_replace_a_killed_controller_at_once_after_a_failed_probe() {
    for (n, watch) in [(3, true), (3, false), (5, true), (5, false)] {
        for (i, moment) in times_of_death().enumerate() {
            let mut cluster = Cluster::new(n, watch);
            cluster.advance(moment);
            let dead = cluster.active_controller().expect("a controller");
            // The other voters do not notice the death at the same time.
            let later = [0, 1, 2, 7, 40][i % 5];
            let last = (1..=n).rev().find(|id| *id != dead).expect("other voters");
            cluster.kill(dead, |id| if id == last { MESSAGE_MS + later } else { MESSAGE_MS });
            let ms = cluster.advance_to_next_controller(dead);
            let expected = PROBE_MS + later + REQUEST_MS + LEASE_MS + REQUEST_MS + COMMIT_MS + STALE_VIEW_MS;
            assert!(ms <= expected, "{ms} ms, {n} voters, {moment} ms, watch: {watch}\n{}", cluster.history());
        }
    }
}

#[test]
fn the_survivor_of_two_voters_becomes_controller_at_once_after_a_failed_probe() {
    for watch in [true, false] {
        for moment in times_of_death() {
            let mut cluster = Cluster::new(2, watch);
            cluster.advance(moment);
            let dead = cluster.active_controller().expect("a controller");
            cluster.kill(dead, |_| MESSAGE_MS);
            let ms = cluster.advance_to_next_controller(dead);
            // Without another broker to ask, it acquires the Lease, and then removes the dead voter.
            let expected = PROBE_MS + 2 * LEASE_MS + STALE_VIEW_MS;
            assert!(ms <= expected, "{ms} ms, {moment} ms, watch: {watch}\n{}", cluster.history());
            let voters = cluster.lease.as_ref().map(|view| view.voters.len());
            assert_eq!(voters, Some(1), "{}", cluster.history());
        }
    }
}

#[test]
fn a_dead_follower_of_two_voters_is_removed_at_once() {
    for moment in times_of_death() {
        let mut cluster = Cluster::new(2, true);
        cluster.advance(moment);
        let leader = cluster.active_controller().expect("a controller");
        cluster.kill(3 - leader, |_| MESSAGE_MS);
        let is_removed = |cluster: &Cluster| cluster.lease.as_ref().is_some_and(|view| view.voters.len() == 1);
        let ms = cluster.advance_until(60_000, is_removed).expect("it is removed");
        // A renewal may be in flight.
        assert!(ms <= PROBE_MS + 2 * LEASE_MS, "{ms} ms, {moment} ms\n{}", cluster.history());
        assert_eq!(cluster.active_controller(), Some(leader));
    }
}

#[test]
fn a_clean_stop_hands_the_lease_over_at_once() {
    for (n, watch) in [(2, false), (2, true), (3, false), (3, true)] {
        for moment in times_of_death() {
            let mut cluster = Cluster::new(n, watch);
            cluster.advance(moment);
            let stopping = cluster.active_controller().expect("a controller");
            cluster.input(stopping, QuorumInput::Resign);
            let begun = cluster.now;
            cluster.advance_until(60_000, |cluster| cluster.resigned.contains(&stopping)).expect("it resigns");
            let resigned_ms = cluster.now - begun;
            assert!(resigned_ms <= 2 * LEASE_MS, "a renewal, then the release: {resigned_ms}\n{}", cluster.history());
            // The process runs on until its connections are drained, or ends now.
            if moment % 2 == 0 {
                cluster.kill(stopping, |_| MESSAGE_MS);
            }
            cluster.advance_to_next_controller(stopping);
            let ms = cluster.now - begun;
            // After the release another voter requests promises (of two voters, first asks for higher epochs) and
            // acquires the Lease. The survivor of two voters then has to remove the dead one.
            let acquired = MESSAGE_MS + REQUEST_MS + LEASE_MS + COMMIT_MS;
            let removed = if n == 2 && moment % 2 == 0 { PROBE_MS + LEASE_MS } else { 0 };
            let expected = 2 * LEASE_MS + acquired + removed;
            assert!(ms <= expected, "{ms} ms, {n} voters, {moment} ms, watch: {watch}\n{}", cluster.history());
        }
    }
}

#[test]
fn the_failover_does_not_wait_for_a_restarted_controller_that_loads_its_image() {
    let mut cluster = Cluster::new(3, true);
    let dead = cluster.active_controller().expect("a controller");
    let storage: TestStorage = cluster.kill(dead, |_| MESSAGE_MS);
    cluster.start(dead, 3, storage, 30_000);
    cluster.advance(MESSAGE_MS + REQUEST_MS);
    let ms = cluster.advance_to_next_controller(dead);
    assert!(ms <= 1_000, "{ms} ms\n{}", cluster.history());
    assert_eq!(cluster.member(dead).status().role, MemberRole::Follower);
}

#[test]
fn a_restarted_controller_follows_the_new_one_and_no_record_is_lost() {
    let mut cluster = Cluster::new(3, true);
    for _ in 0..4 {
        let leader = cluster.active_controller().expect("a controller");
        let storage = cluster.kill(leader, |_| MESSAGE_MS);
        cluster.advance_to_next_controller(leader);
        cluster.start(leader, 3, storage, 10);
        cluster.advance(3_000);
        assert!(cluster.agrees(), "{}", cluster.history());
    }
}

/// From the beginning of a silence until it is known. Both brokers heard the silent one last at different times.
fn silence_ms() -> u64 {
    let settings = QuorumSettings::default();
    settings.silence_ms + settings.fetch_max_wait_ms + PROBE_TIMEOUT_MS + 4 * MESSAGE_MS
}

#[test]
fn a_silent_controller_is_replaced_long_before_its_session_ends() {
    for n in [3, 5] {
        for moment in times_of_death() {
            let mut cluster = Cluster::new(n, true);
            cluster.advance(moment);
            let silent = cluster.active_controller().expect("a controller");
            cluster.silent_link = Some((silent, silent));
            let has_successor =
                |cluster: &Cluster| (1..=n).any(|id| id != silent && cluster.member(id).status().is_active);
            let ms = cluster.advance_until(60_000, has_successor).expect("a successor");
            let expected = silence_ms() + REQUEST_MS + LEASE_MS + REQUEST_MS + COMMIT_MS + STALE_VIEW_MS;
            assert!(ms <= expected, "{ms} ms, {n} voters, {moment} ms\n{}", cluster.history());
            // It still seems to be a broker that leads partitions.
            cluster.advance(20);
            assert_eq!(cluster.silent, [silent].into(), "{}", cluster.history());
        }
    }
}

#[test]
fn a_silent_broker_is_reported_if_another_one_agrees() {
    for n in [3, 5] {
        for moment in times_of_death() {
            let mut cluster = Cluster::new(n, true);
            cluster.advance(moment);
            let controller = cluster.active_controller().expect("a controller");
            let silent = if controller == 1 { 2 } else { 1 };
            cluster.silent_link = Some((silent, controller));
            cluster.advance(4_000);
            assert_eq!(cluster.silent, [].into(), "others reach it\n{}", cluster.history());
            cluster.silent_link = None;
            cluster.advance(2_000);
            cluster.silent_link = Some((silent, silent));
            let ms = cluster.advance_until(60_000, |cluster| !cluster.silent.is_empty()).expect("a report");
            assert!(ms <= silence_ms(), "{ms} ms, {n} voters, {moment} ms\n{}", cluster.history());
            assert_eq!((&cluster.silent, cluster.active_controller()), (&[silent].into(), Some(controller)));
        }
    }
}

#[test]
fn a_broker_that_was_stopped_for_a_second_is_not_silent() {
    for moment in times_of_death() {
        for id in 1..=3 {
            let mut cluster = Cluster::new(3, true);
            cluster.advance(moment);
            let controller = cluster.active_controller();
            cluster.silent_link = Some((id, id));
            cluster.advance(1_000);
            cluster.silent_link = None;
            cluster.advance(5_000);
            assert_eq!(
                (&cluster.silent, cluster.active_controller()),
                (&[].into(), controller),
                "{}",
                cluster.history()
            );
        }
    }
}
