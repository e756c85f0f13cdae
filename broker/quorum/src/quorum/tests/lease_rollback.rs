// SPDX-License-Identifier: Apache-2.0
//! Tests two rollbacks of the Lease: one while two voters are cut off from each other, and one that restores a voter
//! set from which a voter has since been removed.

use super::cluster::Cluster;
use super::*;

/// Two voters. The second acquires the Lease while the controller is cut off from it and from the API server. A
/// rollback of the Lease undoes that. The controller finds the Lease unchanged, removes the second voter, and
/// commits alone. Returns the controller, the second voter, and the committed position.
fn two_controllers(cluster: &mut Cluster) -> (i32, i32, LogPosition) {
    let first = cluster.active_controller().expect("an active controller");
    let other = 3 - first;
    let before = cluster.lease.clone();
    cluster.cut = true;
    cluster.without_lease.insert(first);
    let takes = |cluster: &Cluster| cluster.member(other).status().role == MemberRole::Controller;
    cluster.advance_until(60_000, takes).expect("the second voter acquires the Lease");
    // It cannot have removed the first voter yet, so no record of its epoch is committed.
    assert!(!cluster.member(other).status().is_active);
    cluster.lease = before;
    cluster.without_lease = [other].into();
    let alone = |cluster: &Cluster| cluster.lease.as_ref().is_some_and(|view| view.voters == [voter(first)]);
    cluster.advance_until(60_000, alone).expect("the first continues alone");
    cluster.advance(1_000);
    let end = cluster.append(first).expect("there is space");
    let position = cluster.member(first).storage().position();
    assert_eq!((position.end, cluster.member(first).status().commit_end), (end, end));
    (first, other, position)
}

#[test]
fn records_that_one_of_two_voters_committed_alone_survive_their_reconnection() {
    for restarted in [&[][..], &[0], &[1], &[0, 1]] {
        let mut cluster = Cluster::new(2, false);
        let (first, other, committed) = two_controllers(&mut cluster);
        for which in restarted {
            let id = [first, other][*which];
            let storage = cluster.kill(id, |_| 1);
            cluster.start(id, 2, storage, 100);
        }
        cluster.cut = false;
        cluster.without_lease.clear();
        check_recovery(&mut cluster, committed, &format!("restarted: {restarted:?}"));
    }
}

/// Both brokers become voters again, and have the committed records.
fn check_recovery(cluster: &mut Cluster, committed: LogPosition, case: &str) {
    let is_healed = |cluster: &Cluster| {
        let voters = cluster.lease.as_ref().map_or(0, |view| view.voters.len());
        voters == 2 && cluster.active_controller().is_some() && cluster.agrees()
    };
    let Some(ms) = cluster.advance_until(30_000, is_healed) else { panic!("{case}: {}", cluster.history()) };
    for id in [1, 2] {
        let log = cluster.member(id).storage();
        assert_eq!(log.epoch_end(committed.epoch), committed, "{case}, {ms} ms: broker {id}");
    }
}

/// The Lease names a voter again that was removed, and that has seen its removal. Other software may then have raised
/// the epoch, or may have deleted the Lease and created it again from the old copy.
#[test]
fn a_rolled_back_lease_does_not_entitle_a_removed_voter() {
    for (raised_by, uid) in [(0, "first"), (1, "first"), (9, "first"), (0, "copy"), (1, "copy"), (9, "copy")] {
        for sole_voter_is_down in [false, true] {
            roll_back_to_removed_voter(raised_by, uid, sole_voter_is_down);
        }
    }
}

fn roll_back_to_removed_voter(raised_by: i64, uid: &str, sole_voter_is_down: bool) {
    let case = format!("epoch raised by {raised_by}, uid {uid}, sole voter down: {sole_voter_is_down}");
    let mut cluster = Cluster::new(2, false);
    let sole = cluster.active_controller().expect("an active controller");
    let removed = 3 - sole;
    let old = cluster.lease.clone().expect("a Lease");
    cluster.cut = true;
    let know_removal = |cluster: &Cluster| {
        let newest = |id| cluster.member(id).storage().voter_sets().newest.clone();
        [sole, removed].into_iter().all(|id| newest(id).is_some_and(|set| set.voters == [voter(sole)].into()))
    };
    cluster.advance_until(60_000, know_removal).expect("the controller removes the other voter");
    cluster.append(sole);
    let committed = cluster.member(sole).storage().position();
    assert_eq!(cluster.member(sole).status().commit_end, committed.end, "it commits alone");

    let stopped = sole_voter_is_down.then(|| cluster.kill(sole, |_| 1));
    let holder = if raised_by > 0 { Some(holder(99)) } else { old.holder.clone() };
    let (uid, epoch, version) = (uid.to_owned(), old.epoch + raised_by, "restored".to_owned());
    cluster.lease = Some(LeaseView { uid, epoch, holder, version, ..old });
    cluster.advance(30_000);
    let status = cluster.member(removed).status();
    assert_eq!((status.role, status.lease_is_lost), (MemberRole::Follower, sole_voter_is_down), "{case}");
    if let Some(storage) = stopped {
        cluster.start(sole, 2, storage, 100);
    }
    cluster.cut = false;
    check_recovery(&mut cluster, committed, &case);
}
