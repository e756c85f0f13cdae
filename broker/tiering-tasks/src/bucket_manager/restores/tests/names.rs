// SPDX-License-Identifier: Apache-2.0
//! How a new cluster treats the backups of its own name.
use odradek_model::ClusterId;
use odradek_tiering::bucket_manager::Lineage;

use super::*;
use crate::backups::RestoreMode::{self, Ask, Automatic, Requested};
use crate::bucket_manager::snapshots::own_lineage;
use crate::probe::{Probe, probe};

fn id(text: &str) -> ClusterId {
    ClusterId::new(text).unwrap()
}

/// Snapshot 2 of `old` has the name of the new cluster. Returns its key too.
fn named_source() -> (Source, String) {
    let mut source = Source::new("t", BucketPhase::Backup(BackupPhase::Uploading));
    source.lineage = Some(Lineage { name: NAME.to_owned(), source: None, is_plan: false });
    let key = source.upload_snapshot("old", 2);
    (source, key)
}

/// Adds a cluster that has the same objects as `old`.
fn add_cluster(source: &mut Source, cluster: &str, name: &str, restored_from: Option<(&str, u64)>) {
    for (key, object) in source.store.objects() {
        if let Some(rest) = key.strip_prefix("old/").filter(|rest| !rest.starts_with("snapshots/")) {
            source.store.insert(&format!("{cluster}/{rest}"), object);
        }
    }
    let restored_from = restored_from.map(|(cluster, newest)| (id(cluster), newest));
    source.lineage = Some(Lineage { name: name.to_owned(), source: restored_from, is_plan: false });
    source.upload_snapshot(cluster, 1);
}

fn new_cluster(source: Source, mode: RestoreMode, ignored: &[&str], choice: RestoreChoice) -> Test {
    let ignored = ignored.iter().copied().map(id).collect();
    Test::cluster(source, |restore| {
        (restore.policy, restore.choice) = (RestorePolicy { mode, ignored, request_id: "r".into() }, choice);
    })
}

impl Test {
    /// The restored cluster, `empty`, or the problem, after the time for which a former cluster has to be silent.
    async fn outcome(&mut self) -> String {
        self.run_for(150).await;
        let restore = self.image.cluster_restore().unwrap();
        match restore.stage {
            RestoreStage::Done if restore.plan.is_none() => "empty".to_owned(),
            RestoreStage::Done => format!("restored {} for {}", restore.origin.cluster_id, restore.origin.request_id),
            _ => self.manager.progress.lock().restore.problem.clone().unwrap_or_default(),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_begins_only_with_the_current_backup_of_its_name_unless_that_is_ignored() {
    let (any, old) = (RestoreChoice::default(), RestoreChoice { cluster_id: Some(id("old")), ..Default::default() });
    let (earlier, by_name) = (
        RestoreChoice { snapshot: Some(1), ..Default::default() },
        RestoreChoice { cluster_name: Some("other/name".into()), ..Default::default() },
    );
    let (successor, beside) = (Some((NAME, Some(("old", 2)))), Some((NAME, Some(("old", 1)))));
    let (unrelated, foreign) = (Some((NAME, None)), Some(("other/name", None)));
    for (second, mode, ignored, choice, expected) in [
        (foreign, Automatic, &[][..], &any, "restored old for r"),
        (foreign, Automatic, &["old"], &any, "empty"),
        (None, Ask, &[], &any, "set spec.backup.restore to Automatic"),
        (successor, Ask, &["second"], &any, "empty"),
        (successor, Automatic, &[], &any, "restored second"),
        (beside, Automatic, &[], &any, "several backups"),
        (unrelated, Automatic, &[], &any, "several backups"),
        (unrelated, Automatic, &["second"], &any, "restored old"),
        (successor, Requested, &[], &any, "restored second"),
        (successor, Requested, &[], &old, "left over"),
        (successor, Requested, &["second"], &old, "restored old"),
        (None, Requested, &[], &earlier, "set spec.restoreFrom.clusterId to old"),
        (foreign, Requested, &[], &by_name, "left over"),
        (foreign, Requested, &["old"], &by_name, "restored second"),
    ] {
        let (mut source, _) = named_source();
        if let Some((name, restored_from)) = second {
            add_cluster(&mut source, "second", name, restored_from);
        }
        let outcome = new_cluster(source, mode, ignored, choice.clone()).outcome().await;
        assert!(outcome.contains(expected), "{second:?} {mode:?} {ignored:?} {choice:?}: {outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn neither_an_outage_nor_damage_counts_as_no_backup() {
    let mut test = new_cluster(named_source().0, Automatic, &[], RestoreChoice::default());
    test.source.store.set_refusal(Some((Operation::Get, "old/snapshots/".into())));
    assert!(test.outcome().await.contains("cannot tell"));
    test.source.store.set_refusal(None);
    assert_eq!(test.outcome().await, "restored old for r");

    // The flag that announces the name, and the first letter of the name.
    for (at, ignored, expected) in [(79, &[][..], "cannot tell"), (81, &[], "cannot tell"), (81, &["old"], "empty")] {
        let (source, key) = named_source();
        let mut bytes = source.store.object(&key).unwrap().to_vec();
        bytes[at] ^= 8;
        source.store.insert(&key, bytes.into());
        source.store.remove(source.store.objects().keys().find(|key| key.starts_with("old/snapshots/")).unwrap());
        let outcome = new_cluster(source, Automatic, ignored, RestoreChoice::default()).outcome().await;
        assert!(outcome.contains(expected), "byte {at}: {outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_restored_only_once_its_cluster_has_stopped() {
    let mut test = new_cluster(named_source().0, Automatic, &[], RestoreChoice::default());
    let (bucket, clock) = (test.source.bucket("old"), Arc::clone(&test.manager.parts.clock));
    let original = async move {
        loop {
            probe(&bucket, BrokerId(3), Probe { time_ms: clock.now_ms(), backup_of: None }).await.unwrap();
            tokio::time::sleep(Duration::from_secs(30)).await;
        }
    };
    tokio::select! {
        biased;
        () = original => unreachable!("the original does not stop"),
        outcome = test.outcome() => assert!(outcome.contains("still being written by cluster old"), "{outcome}"),
    }
    assert_eq!(test.outcome().await, "restored old for r");

    // The restore does not wait for a cluster that stopped long ago.
    let (source, _) = named_source();
    tokio::time::sleep(Duration::from_hours(1)).await;
    new_cluster(source, Automatic, &[], RestoreChoice::default()).expect(RestoreStage::Done, "").await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_was_deleted_with_its_cluster_is_not_given_up_silently() {
    let explicit = RestoreChoice { cluster_id: Some(id("old")), ..Default::default() };
    for (mode, choice, expected) in [
        (Automatic, RestoreChoice::default(), "topic t was deleted just before"),
        (Requested, explicit, "restored old"),
    ] {
        let (mut source, _) = named_source();
        let deletion = DeleteTopics { topics: vec![TopicReference::Id(source.key.topic)] }.into();
        for record in decide(&source.image, &ControllerSettings::default(), &deletion, 50).records {
            source.apply(record);
        }
        source.upload_snapshot("old", 3);
        let outcome = new_cluster(source, mode, &[], choice).outcome().await;
        assert!(outcome.contains(expected), "{outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn missing_or_refused_snapshots_block_the_restore_until_their_cluster_is_ignored() {
    for (is_refused, ignored, expected) in [
        (false, &[][..], "its snapshots are missing"),
        (false, &["second"], "restored old"),
        (true, &[], "cannot tell"),
        (true, &["second"], "restored old"),
    ] {
        let (mut source, _) = named_source();
        if is_refused {
            add_cluster(&mut source, "second", "other/name", None);
            source.store.set_refusal(Some((Operation::Get, "second/snapshots/".into())));
        } else {
            let content = Probe { time_ms: 1, backup_of: Some(NAME.to_owned()) };
            probe(&source.bucket("second"), BrokerId(0), content).await.unwrap();
        }
        let outcome = new_cluster(source, Automatic, ignored, RestoreChoice::default()).outcome().await;
        assert!(outcome.contains(expected), "{is_refused} {ignored:?}: {outcome}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_replaces_the_backup_of_its_source_only_if_it_has_a_backup_itself() {
    let mut test = new_cluster(named_source().0, Automatic, &[], RestoreChoice::default());
    assert_eq!(test.outcome().await, "restored old for r");
    let source = |has_backup| own_lineage(&test.manager.parts, &test.image, has_backup).unwrap().source;
    assert_eq!([source(true), source(false)], [Some((id("old"), 2)), None]);
}
