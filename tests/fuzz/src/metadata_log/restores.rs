// SPDX-License-Identifier: Apache-2.0
//! Restores of a cluster from any snapshot that can be decoded, and the requests that restore or purge a deleted topic.
//!
//! A snapshot that passes the check before a restore can be loaded to its end. A request changes the metadata only if it is
//! accepted, changes no topic, and can be repeated.

use arbitrary::{Result, Unstructured};
use bytes::Bytes;
use odradek_metadata::records::{
    DeletedTieredTopicRecord, PartitionRecord, RemoveTopicRecord, TieredPartitionRecord, TopicRecord,
    TopicSettingRecord,
};
use odradek_metadata::{
    AlterBackup, AlterSettings, BrokerSettingsScope, ClusterRestore, CommandProgress, ControllerCommand,
    ControllerReply, ControllerSettings, Image, OriginalTopic, Record, ResourceChanges, RestoreClient, RestoreOrigin,
    RestoreRecords, RestoreStage, SettingOperation, SettingsResource, TopicRestore, TypedCommand, decide, typed_reply,
};
use odradek_model::{
    Account, BackupPhase, BucketPhase, BucketState, LogStart, PURGE_TOPIC, RESTORE_TOPIC, SnapshotName,
    TRANSACTIONS_TOPIC, TieredObjects, TopicId, TopicIdPartition, TopicName,
};
use uuid::Uuid;

use crate::edits::edit_text;

const PLAN: SnapshotName = SnapshotName { number: 1, id: 1 };
const KEPT_ID: TopicId = TopicId(Uuid::from_bytes([3; 16]));
/// The account that owns the kept topic and sends the requests.
const OWNER: &str = "owner";
/// Each of these is accepted by a cluster with the [`backup_records`].
const REQUESTS: [(&str, &str); 5] = [
    (RESTORE_TOPIC, "kept topic-4 04040404040404040404040404040404 at:1 tenant"),
    (RESTORE_TOPIC, "kept kept 04040404040404040404040404040404"),
    (RESTORE_TOPIC, "id:03030303030303030303030303030303 topic-4 04040404040404040404040404040404 accept-loss"),
    (PURGE_TOPIC, "kept"),
    (PURGE_TOPIC, "id:03030303030303030303030303030303"),
];

/// Backups of the two partitions of `topic`, a deleted topic that is kept, and a finished restore of each kind.
pub(super) fn backup_records(topic: TopicId) -> Vec<Record> {
    let mut objects = TieredObjects::default();
    (objects.head.name.generation, objects.head.name.end) = (2, 10);
    let backup = |topic, partition, objects| {
        let state = BucketState {
            phase: BucketPhase::Backup(BackupPhase::Uploading),
            generation: 2,
            version: 1,
            log_start: LogStart(5),
            objects,
        };
        Record::from(TieredPartitionRecord::new(TopicIdPartition { topic, partition }, &state))
    };
    let id = || Bytes::copy_from_slice(KEPT_ID.0.as_bytes());
    let (stage, name) = (RestoreStage::Done, TopicName::new("topic-2").expect("a valid name"));
    let origin = RestoreOrigin { loss_count: 1, losses: vec!["a loss".into()], ..RestoreOrigin::default() };
    vec![
        backup(topic, 0, Some(objects)),
        backup(topic, 1, None),
        TopicRecord { id: id(), name: "kept".into(), account: Some(OWNER.into()), ..Default::default() }.into(),
        TopicSettingRecord { topic_id: id(), name: "retention.ms".into(), value: Some("5".into()) }.into(),
        PartitionRecord { topic_id: id(), replicas: vec![2], isr: vec![2], leader: 2, ..Default::default() }.into(),
        backup(KEPT_ID, 0, Some(objects)),
        DeletedTieredTopicRecord { topic_id: id(), deleted_ms: Some(1), is_kept: true, ..Default::default() }.into(),
        RemoveTopicRecord { id: id() }.into(),
        ClusterRestore { stage, plan: Some(PLAN), loaded: 1, origin }.record(),
        TopicRestore {
            stage,
            deleted: KEPT_ID,
            id: topic,
            name,
            accepts_loss: true,
            messages: Vec::new(),
            ends: Vec::new(),
            client: RestoreClient::default(),
            moment: None,
            created_ms: 1,
            lifted_retention: None,
        }
        .record(),
    ]
}

/// Restores `plan` into the image of a cluster that has begun a restore. Returns the reason if the plan is rejected.
pub(super) fn restore_cluster(plan: &Image, mut image: Image) -> std::result::Result<Image, String> {
    let records = RestoreRecords::new(plan)?;
    records.check(&image)?;
    execute(&mut image, AlterBackup::Plan { plan: PLAN, origin: RestoreOrigin::default() })
        .expect("the restore has begun");
    let is_complete = (0..records.count()).any(|_| {
        let progress =
            execute(&mut image, AlterBackup::Load { plan: PLAN, records: records.clone(), placement_seed: 1 });
        matches!(progress.expect("a checked plan can be loaded"), CommandProgress::Complete)
    });
    assert!(is_complete && image.awaits_downloads());
    assert_eq!(topics(&image), topics(plan));
    assert!(image.next_producer_id() >= plan.next_producer_id());
    Ok(image)
}

/// Sends an edited request to a cluster with the [`backup_records`], and returns its new metadata.
pub(super) fn check_request(input: &mut Unstructured<'_>, before: &Image) -> Result<Image> {
    let (name, valid) = *input.choose(&REQUESTS)?;
    let (value, mut image) = (edit_text(input, valid)?, before.clone());
    let send = |image: &mut Image, validate_only: bool| {
        let resource = SettingsResource::Broker(BrokerSettingsScope::AllBrokers);
        let changes = vec![(name.to_owned(), SettingOperation::Set(Some(value.clone())))];
        let resources = vec![ResourceChanges { resource, changes, replace_all: false }];
        let command =
            ControllerCommand::from(AlterSettings { resources, validate_only }).for_account(Account::user(OWNER));
        typed_reply::<AlterSettings>(apply(image, &command)).remove(0).1
    };
    let outcome = send(&mut image, true);
    assert!(outcome.is_ok() || value != valid, "{outcome:?}");
    assert_eq!(image.end_offset(), before.end_offset());
    assert_eq!(send(&mut image, false), outcome);
    let end = image.end_offset();
    assert!(outcome.is_ok() || end == before.end_offset());
    assert_eq!((send(&mut image, false), image.end_offset()), (outcome, end));
    assert_eq!(topics(&image), topics(before));

    let started = image.topic_restore().filter(|restore| restore.stage == RestoreStage::Copying);
    if let Some(id) = started.map(|restore| restore.id) {
        let original = OriginalTopic::kept(before, KEPT_ID).expect("the topic is kept");
        let states = original.content.states.clone();
        let choice = AlterBackup::ChooseSnapshot { id, snapshot: 1, recovery_point_ms: 1, original: original.clone() };
        execute(&mut image, choice).expect("the cut of an accepted restore can be chosen");
        execute(&mut image, AlterBackup::CreateTopic { id, original, states, losses: Vec::new(), placement_seed: 1 })
            .expect("the topic of an accepted restore can be created");
        assert_eq!(topics(&image).len(), topics(before).len() + 1);
    }
    Ok(image)
}

fn execute<C: TypedCommand>(image: &mut Image, command: C) -> C::Reply {
    typed_reply::<C>(apply(image, &command.into()))
}

fn apply(image: &mut Image, command: &ControllerCommand) -> ControllerReply {
    let (decision, epoch) = (decide(image, &ControllerSettings::default(), command, 2), image.epoch());
    for record in &decision.records {
        image.apply_mut(epoch, record).expect("the controller writes only valid records");
    }
    decision.reply
}

/// The name, the id and the number of partitions of each topic that a restore brings back.
fn topics(image: &Image) -> Vec<(TopicName, TopicId, usize)> {
    let restored = image.topics().filter(|topic| topic.name.as_str() != TRANSACTIONS_TOPIC);
    restored.map(|topic| (topic.name.clone(), topic.id, topic.partitions.len())).collect()
}
