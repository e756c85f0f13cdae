// SPDX-License-Identifier: Apache-2.0
//! The files of the metadata log, with any damage, and batches and snapshots from another broker or from the bucket.
//! The snapshot of an image that was accepted can be read again, and gives the same image. If a single file is damaged
//! and no checksum is forged, opening yields all that was written, or else reports damage and changes nothing.

mod restores;

use std::path::Path;
use std::sync::{Arc, LazyLock};

use arbitrary::{Result, Unstructured};
use bytes::Bytes;
use odradek_disk::{Outage, SimulatedDisk};
use odradek_metadata::records::{
    AclRecord, BrokerChangeRecord, BrokerSettingRecord, ClientQuotaRecord, ControllerChangeRecord,
    DeletedTieredTopicRecord, EndpointRecord, FeatureLevelRecord, GroupSettingRecord, LastKnownReplicaRecord,
    PartitionRecord, ProducerIdsRecord, QuotaEntityRecord, RegisterBrokerRecord, RemoveTopicRecord,
    ScramCredentialRecord, TieredClusterRecord, TieredPartitionRecord, TopicRecord, TopicSettingRecord,
    UnregisterBrokerRecord,
};
use odradek_metadata::{Image, MetadataBatch, MetadataLog, Record, SUPPORTED_FEATURE_LEVEL, begin_restore, bootstrap};
use odradek_model::{
    BucketPhase, BucketState, ClusterId, LogStart, Promise, SnapshotName, TieredObjects, TieredPhase, TopicIdPartition,
};
use odradek_tiering::bucket_manager::{
    Cut, CutEnd, Evidence, SNAPSHOT_HEADER_BYTES, decode_cut, decode_snapshot, decode_snapshot_header, encode_snapshot,
};

use crate::edits::{Files, checksum, edit};

const FOLDER: &str = "/data/metadata";
const SNAPSHOT_NAME: SnapshotName = SnapshotName { number: 1, id: 1 };

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    static VALID: LazyLock<Files> = LazyLock::new(valid_files);
    static BACKED_UP: LazyLock<Image> = LazyLock::new(|| image_with_backups(&VALID));
    static UPLOADED: LazyLock<[Bytes; 2]> =
        LazyLock::new(|| [uploaded_snapshot(&VALID), snapshot_with_cut(&BACKED_UP)]);
    UPLOADED.iter().try_for_each(|snapshot| check_uploaded_snapshot(input, snapshot))?;
    check_round_trip(&restores::check_request(&mut peek_all(input), &BACKED_UP)?);
    check_damaged_file(input, &VALID)?;
    let mut files = VALID.clone();
    let is_from_peer: bool = input.arbitrary()?;
    if !is_from_peer {
        files.edit(input, repair)?;
    }
    let disk = files.to_disk(Path::new(FOLDER));
    let Some((mut log, mut image)) = open(&disk) else { return Ok(()) };
    if is_from_peer {
        let (name, bytes) = files.0.iter_mut().nth(input.choose_index(VALID.0.len())?).expect("a valid index");
        edit(input, bytes)?;
        repair(name, bytes);
        drop(MetadataBatch::parse(Bytes::copy_from_slice(bytes)).and_then(|batch| batch.records()));
        let Ok(installed) = log.install_snapshot(bytes) else { return Ok(()) };
        image = installed;
    }
    drop(log.read(log.start().end, 1 << 10));
    log.write_snapshot(&image).expect("the disk has no faults");
    drop(log);
    disk.restart(Outage::ProcessDeath);
    let (_, again) = open(&disk).expect("a broker reads the snapshot that it has written");
    assert_eq!((encoded(&again), again.end_offset()), (encoded(&image), image.end_offset()));
    Ok(())
}

/// A copy of the input. The rest of the target reads the same bytes again, so that its corpus keeps its meaning.
fn peek_all<'a>(input: &Unstructured<'a>) -> Unstructured<'a> {
    Unstructured::new(input.peek_bytes(input.len()).unwrap_or_default())
}

fn check_damaged_file(input: &Unstructured<'_>, valid: &Files) -> Result<()> {
    let state = |(log, image): (MetadataLog, Image)| (encoded(&image), log.position(), log.promised().clone());
    let folder = Path::new(FOLDER);
    let input = &mut peek_all(input);
    let mut files = valid.clone();
    let (name, mut bytes) = files.0.clone().into_iter().nth(input.choose_index(valid.0.len())?).expect("a valid index");
    files.0.remove(&name);
    if input.ratio(7, 8)? {
        edit(input, &mut bytes)?;
        files.0.insert(name, bytes);
    }
    let disk = files.to_disk(folder);
    match MetadataLog::open(Arc::new(disk.clone()), folder) {
        Ok((log, image, _)) => assert_eq!(Some(state((log, image))), open(&valid.to_disk(folder)).map(state)),
        Err(error) => {
            assert!(error.is_damage(), "{error}");
            assert!(Files::read(&disk, folder).0 == files.0, "files were changed before this error: {error}");
        }
    }
    Ok(())
}

fn check_uploaded_snapshot(input: &Unstructured<'_>, valid: &[u8]) -> Result<()> {
    let mut bytes = valid.to_vec();
    edit(&mut peek_all(input), &mut bytes)?;
    repair("snapshot", &mut bytes);
    let header = decode_snapshot_header(&bytes);
    assert_eq!(decode_snapshot_header(&bytes[..bytes.len().min(SNAPSHOT_HEADER_BYTES)]), header);
    let cut = decode_cut(&bytes).transpose().map(|cut| cut.map(|cut| Image::clone(&cut.image)));
    for decoded in [decode_snapshot(&bytes)].into_iter().chain(cut) {
        match decoded {
            Ok(image) => {
                assert!(header.is_ok(), "{header:?}");
                drop(Evidence::new(&image, SNAPSHOT_NAME));
                check_round_trip(&image);
                if let Ok(restored) = restores::restore_cluster(&image, restoring_image()) {
                    check_round_trip(&restored);
                }
            }
            Err(reason) => assert_ne!(bytes, valid, "{reason}"),
        }
    }
    Ok(())
}

fn snapshot_with_cut(image: &Image) -> Bytes {
    let states = image.topics().flat_map(|topic| topic.bucket_states()).filter(|(_, state)| state.objects.is_some());
    let ends =
        states.map(|(key, state)| (key, CutEnd { end: state.tiered_end(), stable: state.log_start.0 })).collect();
    encode_snapshot(image, SNAPSHOT_NAME, 2, true, Some(&Cut { ends, ..Cut::new(1, image.clone().into()) }), None)
}

fn check_round_trip(image: &Image) {
    let again = decode_snapshot(&encode_snapshot(image, SNAPSHOT_NAME, 0, false, None, None))
        .expect("a broker reads its own snapshot");
    assert_eq!(encoded(&again), encoded(image));
}

/// A new cluster with one active broker, at the beginning of its restore.
fn restoring_image() -> Image {
    let mut image = Image::empty();
    let mut first = bootstrap(&image, &ClusterId::new("new").expect("a valid id"));
    first.extend([FeatureLevelRecord { level: SUPPORTED_FEATURE_LEVEL }.into(), begin_restore()]);
    // These three elect the controller, and register and unfence its broker.
    first.extend(records(1).into_iter().take(3));
    for record in first {
        image.apply_mut(1, &record).expect("a valid record");
    }
    image
}

/// The metadata of these files and the records of backups.
fn image_with_backups(files: &Files) -> Image {
    let (log, _) = open(&files.to_disk(Path::new(FOLDER))).expect("the files are valid");
    let mut image = log.image().expect("valid records");
    for record in restores::backup_records(image.topic("topic-2").expect("the topic exists").id) {
        image.apply_mut(2, &record).expect("a valid record");
    }
    restores::restore_cluster(&image, restoring_image()).expect("the unedited metadata can be restored");
    image
}

/// The metadata of these files and the records of tiered storage, as the controller uploads them.
fn uploaded_snapshot(files: &Files) -> Bytes {
    let (log, _) = open(&files.to_disk(Path::new(FOLDER))).expect("the files are valid");
    let mut image = log.image().expect("valid records");
    let key = TopicIdPartition { topic: image.topic("topic-2").expect("the topic exists").id, partition: 0 };
    let mut objects = TieredObjects::default();
    (objects.head.name.generation, objects.head.name.end) = (1, 10);
    let state = BucketState {
        phase: BucketPhase::Tiered(TieredPhase::Active),
        generation: 1,
        version: 1,
        log_start: LogStart(5),
        objects: Some(objects),
    };
    let deleted = DeletedTieredTopicRecord {
        topic_id: vec![1; 16].into(),
        name: "t".into(),
        deleted_ms: Some(1),
        ..Default::default()
    };
    let conflict = TieredClusterRecord { conflict_id: 1, conflict_reason: 1, ..Default::default() };
    for record in [Record::from(TieredPartitionRecord::new(key, &state)), deleted.into(), conflict.into()] {
        image.apply_mut(2, &record).expect("a valid record");
    }
    encode_snapshot(&image, SNAPSHOT_NAME, 0, false, None, None)
}

fn open(disk: &SimulatedDisk) -> Option<(MetadataLog, Image)> {
    MetadataLog::open(Arc::new(disk.clone()), Path::new(FOLDER)).ok().map(|(log, image, _)| (log, image))
}

fn encoded(image: &Image) -> Vec<u8> {
    let mut bytes = Vec::new();
    image.to_records().iter().for_each(|record| record.encode(&mut bytes));
    bytes
}

/// A snapshot and a log that continues it. Both have most kinds of records.
fn valid_files() -> Files {
    let disk = Files::default().to_disk(Path::new("/data"));
    MetadataLog::format(&disk, Path::new(FOLDER)).expect("the disk has no faults");
    let (mut log, _) = open(&disk).expect("a new log");
    for epoch in 1..=2 {
        let holder = Some(format!("{epoch}/1").parse().expect("a broker and its incarnation"));
        log.promise(Promise { epoch: epoch.into(), holder }).expect("the disk has no faults");
        let mut first = bootstrap(&log.image().expect("valid records"), &ClusterId::new("c").expect("a valid id"));
        first.push(FeatureLevelRecord { level: SUPPORTED_FEATURE_LEVEL }.into());
        for batch in first.chunks(3).chain(records(epoch).chunks(4)) {
            log.append(epoch.into(), batch).expect("the disk has no faults");
        }
        let image = log.image().expect("valid records");
        if epoch == 1 {
            log.write_snapshot(&image).expect("the disk has no faults");
        }
    }
    Files::read(&disk, Path::new(FOLDER))
}

/// What the controller of this epoch writes. The broker and the topic have the epoch as their id.
fn records(epoch: u8) -> Vec<Record> {
    let (id, broker_id, broker_epoch) = (Bytes::from(vec![epoch; 16]), i32::from(epoch), i64::from(epoch));
    let endpoints = vec![EndpointRecord { listener: "A".into(), host: "h".into(), port: 1, ..Default::default() }];
    let (incarnation, directory_id, key) = (id.clone(), id.clone(), Bytes::from(vec![epoch; 32]));
    let last_known_isr = vec![LastKnownReplicaRecord { broker_id, was_leader: true, left_at_epoch: 1, left_at_end: 1 }];
    let (replicas, isr, topic_id) = (vec![broker_id, 9], vec![broker_id], id.clone());
    let partition = PartitionRecord { topic_id, replicas, isr, leader: broker_id, ..Default::default() };
    let entity = vec![QuotaEntityRecord { kind: "user".into(), name: Some(format!("user-{epoch}")) }];
    let (name, principal, host) = (format!("topic-{epoch}"), "User:a".into(), "*".into());
    let (user, salt, stored_key) = (format!("user-{epoch}"), id.clone(), key.clone());
    let mut records: Vec<Record> = vec![
        ControllerChangeRecord {
            controller_epoch: epoch.into(),
            broker_id,
            incarnation: "1".into(),
            ..Default::default()
        }
        .into(),
        RegisterBrokerRecord { broker_id, broker_epoch, incarnation, directory_id, endpoints, ..Default::default() }
            .into(),
        BrokerChangeRecord { broker_id, broker_epoch, fenced: Some(false), ..Default::default() }.into(),
        BrokerSettingRecord { broker_id: -1, name: "log.retention.ms".into(), value: Some("5".into()) }.into(),
        TopicRecord { id: id.clone(), name: name.clone(), ..Default::default() }.into(),
        TopicSettingRecord { topic_id: id, name: "retention.ms".into(), value: Some("5".into()) }.into(),
        GroupSettingRecord {
            group_id: name.clone(),
            name: "consumer.session.timeout.ms".into(),
            value: Some("50000".into()),
            account: None,
        }
        .into(),
        partition.clone().into(),
        PartitionRecord { partition: 1, leader: -1, isr: Vec::new(), elr: vec![9], last_known_isr, ..partition }.into(),
        ProducerIdsRecord { broker_id, broker_epoch, next_producer_id: 1_000 * broker_epoch }.into(),
        AclRecord { resource: 2, pattern: 3, name, principal, host, operation: 3, permission: 3, deleted: false }
            .into(),
        ScramCredentialRecord { user, mechanism: 1, salt, stored_key, server_key: key, iterations: 4_096 }.into(),
        ClientQuotaRecord { entity, key: "producer_byte_rate".into(), value: Some(1e6) }.into(),
    ];
    if epoch > 1 {
        records.push(RemoveTopicRecord { id: vec![1; 16].into() }.into());
        records.push(UnregisterBrokerRecord { broker_id: 1, broker_epoch: 1 }.into());
    }
    records
}

/// The formats are described in `broker/metadata/src/log`.
fn repair(name: &str, mut bytes: &mut [u8]) {
    const BATCH_HEADER_BYTES: usize = 12;
    if name.rsplit('.').next() != Some("log") {
        if bytes.len() >= 8 {
            let checksum = checksum(&bytes[8..]);
            bytes[4..8].copy_from_slice(&checksum);
        }
        return;
    }
    while let Some(&[_, _, _, _, a, b, c, d, ..]) = bytes.first_chunk::<BATCH_HEADER_BYTES>() {
        let size = BATCH_HEADER_BYTES + u32::from_be_bytes([a, b, c, d]) as usize;
        let Some((batch, rest)) = bytes.split_at_mut_checked(size) else { return };
        let checksum = checksum(&[&batch[4..8], &batch[BATCH_HEADER_BYTES..]].concat());
        batch[8..BATCH_HEADER_BYTES].copy_from_slice(&checksum);
        bytes = rest;
    }
}
