// SPDX-License-Identifier: Apache-2.0
//! Mirrored topics in restores and bucket conflicts.

use super::*;
use crate::controller::scenarios::mirrors::failover;
use crate::{MirrorCheck, MirrorEnd, MirrorState};

const RECHECKED: MirrorState = MirrorState::Checking(MirrorCheck::Restored);
const FAILED_OVER: MirrorState = MirrorState::Ended(MirrorEnd::FailedOver);

/// The mirrored topic `t`, whose first partition has a backup from 0 to 10.
fn with_mirrored_backup() -> Cluster {
    let mut cluster = with_store();
    cluster.create_mirror(&[]);
    cluster.copy_topic("t", &[("retention.ms", "5")]).expect("created");
    cluster.store_sync_point(9, &["t"]);
    assert!(cluster.takes_effect(ON) && cluster.commit(&cluster.uploaded_to(10)));
    cluster
}

#[test]
fn a_restored_cluster_has_its_mirrors_and_checks_their_topics() {
    let mut source = with_mirrored_backup();
    source.copy_topic("ended", &[]).expect("created");
    source.alter_mirror(failover(&["ended"])).expect("failed over");
    for bug in [None, Some(PlantedBug::RestoredMirrorUnchecked)] {
        let mut cluster = Cluster::of(3);
        cluster.settings.planted.bug = bug;
        cluster.load_all(&source);
        let (old, new) = (source.image.mirror("m").unwrap(), cluster.image.mirror("m").unwrap());
        assert_eq!(
            (new.id, &new.spec, &new.credentials, new.sync_point_ms),
            (old.id, &old.spec, &old.credentials, None)
        );
        assert_eq!((cluster.state("t"), cluster.mirrored("t").synced_ms) == (RECHECKED, None), bug.is_none());
        assert!(cluster.retention("t") == Some("5") && cluster.image.topic("t").unwrap().own_overrides().is_empty());
        assert_eq!(cluster.state("ended"), FAILED_OVER);
        assert_eq!(cluster.mirrored("ended").ended_epochs, cluster.epochs("ended"));
        assert!(cluster.copy_topic("u", &[]).is_err(), "the restore may still load a topic with this name");
    }
}

#[test]
fn a_restored_topic_stays_read_only_only_under_its_own_name() {
    for (name, state) in [("t", RECHECKED), ("copy", FAILED_OVER)] {
        let mut cluster = with_mirrored_backup();
        let deleted = cluster.delete_topic();
        cluster.request_restore(&format!("t {name}"), NEW_ID).expect("the topic is kept");
        assert!(cluster.takes_effect(cluster.create_command(deleted)));
        assert_eq!((cluster.state(name), cluster.retention(name)), (state, Some("5")));
        let ended_epochs = if state == FAILED_OVER { vec![PARTITION_EPOCH_JUMP + 1; 2] } else { Vec::new() };
        assert_eq!(cluster.mirrored(name).ended_epochs, ended_epochs);
    }
}

#[test]
fn an_adoption_has_mirrored_topics_checked_again() {
    let mut cluster = with_store();
    cluster.topic("t", &[&[1, 2, 3], &[1, 2, 3]], &[(ENABLE, "true")]);
    cluster.create_mirror(&[]);
    assert!(cluster.adopt("t", &[("cleanup.policy", "compact")]).is_err(), "a tiered topic cannot be compacted");
    cluster.adopt("t", &[]).and_then(|()| cluster.end_check("t", true)).expect("the topic is empty");
    cluster.copy_topic("u", &[]).expect("created");
    assert!(cluster.commit(&cluster.uploaded_to(10)));
    assert!(cluster.takes_effect(cluster.tiered_command(TieredChange::Conflict { id: 7 })));
    let partition = Box::new(AdoptedPartition {
        key: cluster.key("t", 0),
        generation: 1,
        log_start: LogStart(0),
        objects: cluster.uploaded_to(20).objects,
        is_chain_deleted: false,
        highest_epoch: 1,
    });
    assert!(cluster.takes_effect(AlterBucket::Adopt { conflict_id: 7, partition }));
    assert_eq!((cluster.state("t"), cluster.epochs("t")), (RECHECKED, vec![PARTITION_EPOCH_JUMP + 2, 2]));
    assert_eq!(cluster.state("u"), MirrorState::Copying);
    assert!(cluster.takes_effect(AlterBucket::EndConflict { conflict_id: 7, adopted_through: 0 }));
    assert_eq!((cluster.state("u"), cluster.epochs("u")), (RECHECKED, vec![1, 1]));
}
