// SPDX-License-Identifier: Apache-2.0
//! A start that serves clients before it has read all logs: requests, stops, new images, and damage to each kind of file.
use odradek_disk::{read_small_file, write_file_durably};
use odradek_log::CLOSED_LOGS;
use odradek_metadata::records::RegisterBrokerRecord;
use odradek_net::StartedRequest;
use odradek_platform::health::Phase;
use odradek_replication::{Planted, PlantedBug};
use odradek_replication_tasks::folder::LOGS_OPENED_AT_START;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    DescribeLogDirsRequest, FetchPartition, FetchRequest, FetchTopic, LATEST_TIMESTAMP, ListOffsetsPartition,
    ListOffsetsRequest, ListOffsetsTopic, PartitionProduceData, ProduceRequest, TopicProduceData, WritableTxnMarker,
    WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::*;
use crate::support::{decode, start};

/// The first deferred partition. No load is measured here, so the partitions are ordered by their indexes.
const FIRST: i32 = LOGS_OPENED_AT_START as i32;
const DEFERRED: usize = 40;
const END: i32 = FIRST + DEFERRED as i32;
const SEGMENT: &str = "00000000000000000000.log";

fn id() -> bytes::Bytes {
    vec![1; 16].into()
}

fn key(partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic: TopicId(uuid::Uuid::from_bytes([1; 16])), partition }
}

fn directory(partition: i32) -> PathBuf {
    Path::new(DATA).join(format!("wide-{partition}"))
}

fn assignment(partition: i32, replicas: &[i32]) -> Record {
    let (partition_epoch, replicas) = (replicas.len() as i32 - 1, replicas.to_vec());
    let (topic_id, isr) = (id(), vec![1]);
    PartitionRecord { topic_id, partition, replicas, isr, leader: 1, partition_epoch, ..PartitionRecord::default() }
        .into()
}

fn registration(broker_epoch: i64) -> Record {
    RegisterBrokerRecord {
        broker_id: 1,
        broker_epoch,
        incarnation: id(),
        directory_id: id(),
        ..RegisterBrokerRecord::default()
    }
    .into()
}

/// The disk of a broker that has stopped cleanly, with two records in each log that the next start defers.
fn stopped() -> (Rig, Image) {
    let topic = TopicRecord { id: id(), name: "wide".to_owned(), ..TopicRecord::default() };
    let image = changed(&Image::empty(), [registration(1), Record::from(topic)]);
    let (mut rig, image) = (Rig::new(), changed(&image, (0..END).map(|partition| assignment(partition, &[1]))));
    let started = rig.start(&image);
    for partition in FIRST..END {
        let replica = started.broker.replicas.replica(key(partition)).unwrap();
        append(&replica, 0);
        append(&replica, 1);
    }
    started.broker.replica_manager.close();
    rig.kill();
    rig.last_run.clone_from(&image);
    (rig, image)
}

fn deferred(started: &Started) -> usize {
    started.broker.replicas.folder.deferred().all().len()
}

fn open_all(rig: &Rig, started: &Started) {
    rig.runtime.block_on(Arc::clone(&started.broker).open_deferred_logs(CancellationToken::new()));
}

/// The error code and the offset of ListOffsets.
fn latest(rig: &Rig, started: &Started, partition_index: i32, current_leader_epoch: i32) -> (i16, Offset) {
    let partitions = vec![ListOffsetsPartition { partition_index, current_leader_epoch, timestamp: LATEST_TIMESTAMP }];
    let topics = vec![ListOffsetsTopic { name: "wide".into(), partitions }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
    let response = rig.runtime.block_on(later(&started.broker, &request, 7));
    let listed = &response.topics[0].partitions[0];
    (listed.error_code, listed.offset)
}

#[test]
fn ends_and_sizes_are_known_at_once_and_a_write_waits_for_its_log() {
    let (rig, image) = stopped();
    let started = rig.start(&image);
    assert_eq!(latest(&rig, &started, FIRST, -1), (0, 2));
    assert_eq!(latest(&rig, &started, FIRST, 1), (ErrorCode::UnknownLeaderEpoch.code(), -1));
    let request = DescribeLogDirsRequest { topics: None, ..DescribeLogDirsRequest::default() };
    let described = rig.runtime.block_on(later(&started.broker, &request, 2));
    let size = described.results[0].topics[0].partitions[FIRST as usize].partition_size;
    assert_eq!(rig.disk.file_len(&directory(FIRST).join(SEGMENT)).unwrap(), Some(size as u64));
    assert_eq!(deferred(&started), DEFERRED);

    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(FixedClock.now_ms(), None, Some(b"value"), &[]);
    let partition_data = vec![PartitionProduceData { index: FIRST, records: Some(batch.build()) }];
    let topic_data = vec![TopicProduceData { name: "wide".into(), partition_data, ..TopicProduceData::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..ProduceRequest::default() };
    let (outcome, ()) = rig.runtime.block_on(async {
        let waiting = start(&started.broker, &request, 9);
        assert!(matches!(waiting, StartedRequest::Starting(_)));
        tokio::join!(waiting.outcome(), Arc::clone(&started.broker).open_deferred_logs(CancellationToken::new()))
    });
    let response = decode::<ProduceRequest>(outcome, 9);
    let written = &response.responses[0].partition_responses[0];
    assert_eq!((written.error_code, written.base_offset), (0, 2));
    assert_eq!(latest(&rig, &started, FIRST, 0), (0, 3));
}

#[test]
fn a_deferred_log_keeps_its_checkpoints_and_the_next_start_checks_it() {
    for is_clean in [true, false] {
        let (rig, image) = stopped();
        let started = rig.start(&image);
        started.broker.replicas.write_checkpoints().unwrap();
        if is_clean {
            started.broker.replica_manager.close();
            started.broker.replica_manager.open_next_deferred_logs();
        }
        assert_eq!(
            (deferred(&started), rig.disk.exists(Path::new(CLEAN_SHUTDOWN_FILE)).unwrap()),
            (DEFERRED, is_clean)
        );
        rig.kill();
        write_file_durably(&rig.disk, &directory(FIRST).join(SEGMENT), b"").unwrap();
        let (started, damaged) = rig.try_start(&image).unwrap();
        assert_eq!((damaged, deferred(&started)), (vec![key(FIRST)], 0));
    }
}

#[test]
fn a_log_is_opened_before_it_is_reassigned_or_deleted() {
    let (rig, image) = stopped();
    let started = rig.start(&image);
    let image = changed(&image, [assignment(FIRST, &[1, 2])]);
    started.broker.publish(Arc::new(image.clone()));
    assert!(started.broker.replicas.replica(key(FIRST)).unwrap().has_followers());
    assert_eq!(deferred(&started), DEFERRED - 1);
    started.broker.publish(Arc::new(without_topic(&image, 1)));
    assert_eq!((deferred(&started), rig.checkpoint(RECOVERY_POINT_CHECKPOINT).len()), (0, 0));
    assert!(!rig.disk.exists(&directory(END - 1)).unwrap());
}

#[test]
fn the_start_reports_damage_if_the_partition_has_gained_a_replica() {
    let reported = || {
        let (rig, image) = stopped();
        write_file_durably(&rig.disk, &directory(FIRST).join(SEGMENT), b"").unwrap();
        rig.try_start(&changed(&image, [assignment(FIRST, &[1, 2])])).unwrap().1
    };
    assert_eq!(reported(), [key(FIRST)]);
    assert!(Planted::everywhere(PlantedBug::ReplicatedLogDeferred, reported).is_empty());
}

#[test]
fn no_log_is_deferred_unless_the_files_of_the_stop_agree() {
    for (file, content) in [
        (CLOSED_LOGS, "0\n"),
        (RECOVERY_POINT_CHECKPOINT, "0\n0\n"),
        (".kafka_cleanshutdown", r#"{"version":0,"brokerEpoch":2}"#),
    ] {
        let (rig, image) = stopped();
        write_file_durably(&rig.disk, &Path::new(DATA).join(file), content.as_bytes()).unwrap();
        let started = rig.start(&image);
        assert_eq!((deferred(&started), latest(&rig, &started, FIRST, -1)), (0, (0, 2)), "{file}");
    }
}

#[test]
fn after_damage_to_any_file_a_deferred_log_is_complete_or_offline() {
    let (rig, image) = stopped();
    // Each damage gets a partition of its own.
    let (mut partitions, mut lost) = (FIRST..END, Vec::new());
    for file in rig.disk.list(&directory(FIRST)).unwrap() {
        for damage in ["deleted", "emptied", "halved", "overwritten"] {
            let partition = partitions.next().unwrap();
            let path = directory(partition).join(&file.name);
            let bytes = read_small_file(&rig.disk, &path, 1 << 20).unwrap().unwrap();
            let applied = match damage {
                "deleted" => rig.disk.remove_file(&path),
                "emptied" => write_file_durably(&rig.disk, &path, b""),
                "halved" => write_file_durably(&rig.disk, &path, &bytes[..bytes.len() / 2]),
                _ => write_file_durably(&rig.disk, &path, &vec![0xff; bytes.len()]),
            };
            applied.unwrap();
            lost.extend((file.name == SEGMENT).then_some(key(partition)));
        }
    }
    // An interrupted copy of a directory may lack both the topic id and the records.
    let partial = partitions.next().unwrap();
    for file in rig.disk.list(&directory(partial)).unwrap() {
        rig.disk.remove_file(&directory(partial).join(file.name)).unwrap();
    }
    write_file_durably(&rig.disk, &directory(partial).join(SEGMENT), b"").unwrap();
    lost.push(key(partial));
    let (foreign, missing) = (partitions.next().unwrap(), partitions.next().unwrap());
    let other_id = format!("version: 0\ntopic_id: {}", TopicId(uuid::Uuid::from_bytes([2; 16])));
    write_file_durably(&rig.disk, &directory(foreign).join("partition.metadata"), other_id.as_bytes()).unwrap();
    lost.push(key(foreign));
    rig.disk.remove_dir_all(&directory(missing)).unwrap();

    let (started, damaged) = rig.try_start(&image).unwrap();
    assert_eq!((damaged, deferred(&started)), (vec![key(missing)], DEFERRED - 1));
    open_all(&rig, &started);
    for partition in FIRST..missing {
        let expected = if lost.contains(&key(partition)) { (ErrorCode::KafkaStorageError.code(), -1) } else { (0, 2) };
        assert_eq!(latest(&rig, &started, partition, -1), expected, "partition {partition}");
    }
    started.broker.replica_manager.close();
    rig.kill();
    let (_started, damaged) = rig.try_start(&image).unwrap();
    assert!(lost.iter().all(|key| damaged.contains(key)), "{lost:?} are lost, but {damaged:?} are reported");
}

#[test]
fn the_scrubber_begins_its_round_only_when_all_logs_are_open() {
    let (mut rig, image) = stopped();
    rig.settings.insert("log.scrubber.interval.ms".to_owned(), "1".to_owned());
    rig.settings.insert("log.scrubber.bytes.per.second".to_owned(), "100000000000".to_owned());
    let (started, stopping) = (rig.start(&image), CancellationToken::new());
    started.broker.platform.health.enter(Phase::Serving);
    started.broker.replica_manager.spawn_repairs(Arc::new(|_, _| false), &TaskTracker::new(), &stopping);
    let has_round_within = |time: Duration| {
        let round = async {
            while started.broker.metrics.replicas.repair.scrubber_rounds.get() == 0 {
                tokio::time::sleep(SHORT_WAIT).await;
            }
        };
        rig.runtime.block_on(async { tokio::time::timeout(time, round).await.is_ok() })
    };
    assert!(!has_round_within(10 * SHORT_WAIT));
    open_all(&rig, &started);
    assert!(has_round_within(TIMEOUT));
    stopping.cancel();
}

#[test]
fn a_client_without_permissions_does_not_wait_for_a_log() {
    for has_authorizer in [false, true] {
        let (mut rig, image) = stopped();
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        rig.settings.extend(has_authorizer.then(|| ("authorizer.class.name".to_owned(), authorizer.to_owned())));
        let started = rig.start(&image);
        let partitions = vec![FetchPartition { partition: FIRST, ..FetchPartition::default() }];
        let topics = vec![FetchTopic { topic: "wide".into(), partitions, ..FetchTopic::default() }];
        let request = FetchRequest { replica_id: -1, topics, ..FetchRequest::default() };
        let _runtime = rig.runtime.enter();
        assert_eq!(matches!(start(&started.broker, &request, 12), StartedRequest::Starting(_)), !has_authorizer);
    }
}

#[test]
fn a_deletion_of_records_waits_for_its_log() {
    let (rig, image) = stopped();
    let started = rig.start(&image);
    let partitions = vec![DeleteRecordsPartition { partition_index: FIRST, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "wide".into(), partitions }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000 };
    let (outcome, ()) = rig.runtime.block_on(async {
        let opening = async {
            tokio::time::sleep(SHORT_WAIT).await;
            Arc::clone(&started.broker).open_deferred_logs(CancellationToken::new()).await;
        };
        tokio::join!(start(&started.broker, &request, 2).outcome(), opening)
    });
    let response = decode::<DeleteRecordsRequest>(outcome, 2);
    let deleted = &response.topics[0].partitions[0];
    assert_eq!((deleted.error_code, deleted.low_watermark), (0, 1));
}

#[test]
fn no_combination_of_files_from_an_earlier_stop_lowers_the_latest_offset() {
    let files = [CLOSED_LOGS, RECOVERY_POINT_CHECKPOINT, ".kafka_cleanshutdown"].map(|name| Path::new(DATA).join(name));
    let (mut rig, mut image) = stopped();
    let copies = files.each_ref().map(|file| read_small_file(&rig.disk, file, 1 << 20).unwrap().unwrap());
    let mut started = rig.start(&image);
    open_all(&rig, &started);
    image = changed(&image, [registration(image.end_offset())]);
    started.broker.publish(Arc::new(image.clone()));
    rig.last_run.clone_from(&image);
    append(&started.broker.replicas.replica(key(FIRST)).unwrap(), 2);
    for restored in 1..8_u8 {
        started.broker.replica_manager.close();
        rig.kill();
        for at in (0..files.len()).filter(|at| restored & (1 << at) != 0) {
            write_file_durably(&rig.disk, &files[at], &copies[at]).unwrap();
        }
        started = rig.start(&image);
        assert_eq!(latest(&rig, &started, FIRST, -1), (0, 3), "restored files: {restored:03b}");
        open_all(&rig, &started);
    }
}

#[test]
fn a_transaction_marker_moves_its_log_ahead() {
    let (rig, image) = stopped();
    let started = rig.start(&image);
    let topics = vec![WritableTxnMarkerTopic { name: "wide".into(), partition_indexes: vec![END - 1] }];
    let request =
        WriteTxnMarkersRequest { markers: vec![WritableTxnMarker { topics, ..WritableTxnMarker::default() }] };
    let response = rig.runtime.block_on(later(&started.broker, &request, 1));
    assert_eq!(response.markers[0].topics[0].partitions[0].error_code, ErrorCode::NotLeaderOrFollower.code());
    assert_eq!(started.broker.replicas.folder.deferred().first(1), [key(END - 1)]);
}

#[test]
fn a_fetch_waits_for_a_log_no_longer_than_for_records() {
    let (rig, image) = stopped();
    let started = rig.start(&image);
    let partitions = vec![FetchPartition { partition: FIRST, ..FetchPartition::default() }];
    let topics = vec![FetchTopic { topic: "wide".into(), partitions, ..FetchTopic::default() }];
    let request = FetchRequest { replica_id: -1, max_wait_ms: 700, topics, ..FetchRequest::default() };
    Builder::new_current_thread().enable_time().start_paused(true).build().unwrap().block_on(async {
        let StartedRequest::Starting(waiting) = start(&started.broker, &request, 12) else { panic!("no wait") };
        assert!(tokio::time::timeout(Duration::from_millis(800), waiting).await.is_ok());
    });
}

#[test]
fn a_log_that_hangs_while_it_is_opened_makes_the_stop_unclean_but_does_not_block_it() {
    let (rig, image) = stopped();
    let (started, gate) = (rig.start(&image), Arc::clone(&rig.gate));
    rig.disk.before_calls(move |call| {
        if matches!(call, DiskCall::Open(path, _) if path.starts_with(directory(FIRST))) {
            gate.pass();
        }
    });
    rig.gate.set(GateState::Armed);
    let (opener, closer) = (Arc::clone(&started.broker), Arc::clone(&started.broker));
    let opening = std::thread::spawn(move || opener.replica_manager.open_next_deferred_logs());
    rig.gate.wait_until_blocking();
    let closing = std::thread::spawn(move || closer.replica_manager.close());
    wait_until("the stop ends", || closing.is_finished());
    rig.gate.set(GateState::Open);
    opening.join().unwrap();
    closing.join().unwrap();
    assert!(!rig.disk.exists(Path::new(CLEAN_SHUTDOWN_FILE)).unwrap());
}
