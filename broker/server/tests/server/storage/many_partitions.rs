// SPDX-License-Identifier: Apache-2.0
//! What idle partitions cost, counted in visits and fsyncs, and that the periodic tasks still find all their work.
use odradek_model::Timestamp;

use super::*;

const PARTITIONS: i32 = 200;
const DAY_MS: Timestamp = 86_400_000;

fn wide_topic(settings: &[(&str, &str)], replicas: &[i32]) -> Image {
    topic_with(PARTITIONS, settings, replicas)
}

fn topic_with(partitions: i32, settings: &[(&str, &str)], replicas: &[i32]) -> Image {
    let id = || bytes::Bytes::from(vec![1; 16]);
    let topic = TopicRecord { id: id(), name: "wide".to_owned(), ..TopicRecord::default() };
    let setting = |&(name, value): &(&str, &str)| {
        Record::from(TopicSettingRecord { topic_id: id(), name: name.to_owned(), value: Some(value.to_owned()) })
    };
    let partition = |partition| {
        let (replicas, isr) = (replicas.to_vec(), replicas.to_vec());
        Record::from(PartitionRecord {
            topic_id: id(),
            partition,
            replicas,
            isr,
            leader: 1,
            ..PartitionRecord::default()
        })
    };
    changed(
        &Image::empty(),
        [topic.into()].into_iter().chain(settings.iter().map(setting)).chain((0..partitions).map(partition)),
    )
}

impl Started {
    /// Runs the periodic tasks once, and returns their visits.
    fn run_tasks(&self, after_ms: Timestamp) -> u64 {
        let replicas = &self.broker.replicas;
        let before = replicas.periodic_visits();
        replicas.apply_retention(FixedClock.now_ms() + after_ms);
        self.broker.replica_manager.tick_leaders();
        replicas.flush_due_logs();
        replicas.refresh_high_watermark_checkpoint().unwrap();
        replicas.refresh_log_checkpoints().unwrap();
        assert!(replicas.open_transactions().is_empty());
        assert!(self.broker.replica_manager.replaceable_offline_replicas().is_empty());
        replicas.periodic_visits() - before
    }

    fn write_to_all(&self) {
        for replica in self.broker.replicas.all() {
            append(&replica, 0);
        }
    }
}

#[test]
fn periodic_tasks_visit_only_changed_replicas() {
    let rig = Rig::new();
    let started = rig.start(&wide_topic(&[], &[1]));
    started.write_to_all();
    let tasks = started.run_tasks(0) / PARTITIONS as u64;
    assert_eq!((tasks, started.run_tasks(0)), (7, 0));
    append(&started.replica("wide"), 1);
    assert_eq!((started.run_tasks(0), started.run_tasks(0)), (tasks, 0));
    let checkpoint = rig.checkpoint(HIGH_WATERMARK_CHECKPOINT);
    assert_eq!((checkpoint[&at("wide")], checkpoint.values().sum()), (2, i64::from(PARTITIONS) + 1));
}

#[test]
fn producers_and_records_of_an_idle_replica_expire() {
    let rig = Rig::new();
    let started = rig.start(&wide_topic(&[], &[1]));
    let replica = started.replica("wide");
    append(&replica, 0);
    for (after_ms, producers, log_start) in [(0, 1, 0), (DAY_MS, 0, 0), (7 * DAY_MS, 0, 0), (7 * DAY_MS + 1, 0, 1)] {
        started.run_tasks(after_ms);
        let found = (replica.status().producer_count, rig.checkpoint(LOG_START_CHECKPOINT)[&at("wide")]);
        assert_eq!(found, (producers, log_start), "after {after_ms} ms");
    }
}

#[test]
fn a_replica_that_waits_for_a_time_is_visited_without_a_change() {
    let rig = Rig::new();
    let started = rig.start(&wide_topic(&[("flush.ms", "3600000")], &[1]));
    append(&started.replica("wide"), 0);
    started.run_tasks(0);
    assert_eq!((started.run_tasks(0), started.run_tasks(0)), (1, 1));

    // The follower has never fetched, so it has to leave the ISR after the lag time.
    let rig = Rig::new();
    let started = rig.start(&wide_topic(&[], &[1, 2]));
    for _ in 0..3 {
        assert!(started.run_tasks(0) >= PARTITIONS as u64);
    }
}

#[test]
fn a_failed_checkpoint_is_repeated_without_another_change() {
    let rig = Rig::new();
    let started = rig.start(&wide_topic(&[], &[1]));
    started.run_tasks(0);
    append(&started.replica("wide"), 0);
    rig.fail(DiskOperation::Rename, "");
    started.broker.replicas.refresh_high_watermark_checkpoint().unwrap_err();
    started.run_tasks(0);
    assert_eq!(rig.checkpoint(HIGH_WATERMARK_CHECKPOINT)[&at("wide")], 1);
}

#[test]
fn creation_stop_start_and_deletion_need_no_fsync_for_each_partition() {
    let rig = Rig::new();
    let count = || {
        let counts = rig.disk.counts();
        counts.file_syncs + counts.dir_syncs + counts.volume_syncs
    };
    let with_few_fsyncs = |name: &str, step: &dyn Fn()| {
        let before = count();
        step();
        let syncs = count() - before;
        assert!(syncs < 30, "{name}: {syncs}");
    };
    let (first, image) = (rig.start(&Image::empty()), wide_topic(&[], &[1]));
    with_few_fsyncs("creation", &|| first.broker.publish(Arc::new(image.clone())));
    assert_eq!(first.broker.replicas.folder.cache().file_counts().open, 0);
    first.write_to_all();
    with_few_fsyncs("stop", &|| first.broker.replica_manager.close());
    rig.kill();
    with_few_fsyncs("start", &|| rig.start(&image).broker.replica_manager.close());
    rig.disk.restart(Outage::PowerLossOfAllUnsynced);
    let (last, damaged) = rig.try_start_on("another boot", &image).unwrap();
    let records: Offset = last.broker.replicas.all().iter().map(|replica| replica.log_end()).sum();
    assert_eq!((damaged, records), (vec![], PARTITIONS.into()));
    with_few_fsyncs("deletion", &|| last.broker.publish(Arc::new(without_topic(&image, 1))));
}

#[test]
fn later_images_do_not_wait_for_the_logs_of_a_large_topic() {
    let rig = Rig::new();
    let started = rig.start(&Image::empty());
    let broker = &started.broker;
    let interrupted = |image: &Image| broker.publish_until(&Arc::new(image.clone()), || true);
    let logs = || broker.replicas.topic("wide").unwrap().partitions.iter().flatten().count();
    let large = topic_with(1_000, &[], &[1]);
    interrupted(&large);
    assert_eq!((broker.image().end_offset(), logs()), (large.end_offset(), 128));

    // A small topic is usable at once. The logs that are created later get the settings of the newest image.
    let (name, value) = ("retention.ms".to_owned(), Some("1000".to_owned()));
    let setting = TopicSettingRecord { topic_id: vec![1; 16].into(), name, value };
    let later = with_topic(&changed(&large, [Record::from(setting)]), 2, "small", None);
    interrupted(&later);
    append(&started.replica("small"), 0);
    assert_eq!(logs(), 256);
    broker.publish(Arc::new(later));
    let wide = broker.replicas.topic("wide").unwrap();
    let first = started.replica("wide").settings();
    assert!(wide.partitions.iter().flatten().all(|replica| replica.is_leader() && replica.settings() == first));
    assert_eq!((logs(), broker.replica_manager.is_creating(wide.id)), (1_000, false));
}

#[test]
fn a_stop_or_a_deletion_may_interrupt_the_creation_of_a_large_topic() {
    let (rig, large) = (Rig::new(), topic_with(400, &[], &[1]));
    let first = rig.start(&Image::empty());
    first.broker.publish_until(&Arc::new(large.clone()), || true);
    first.broker.replica_manager.close();
    rig.kill();
    let (second, damaged) = rig.try_start(&large).unwrap();
    assert_eq!((damaged, second.broker.replicas.all().len()), (vec![], 400));

    let rig = Rig::new();
    let started = rig.start(&Image::empty());
    started.broker.publish_until(&Arc::new(large.clone()), || true);
    started.broker.publish(Arc::new(with_topic(&without_topic(&large, 1), 2, "wide", None)));
    append(&started.replica("wide"), 0);
    assert_eq!(started.broker.replicas.all().len(), 1);
    assert!(![1, 399].iter().any(|index| rig.disk.exists(Path::new(&format!("/data/wide-{index}"))).unwrap()));
}

#[test]
fn many_lost_logs_are_not_taken_for_new_ones() {
    let (rig, image) = (Rig::new(), wide_topic(&[], &[1]));
    rig.start(&image).broker.replica_manager.close();
    rig.kill();
    for partition in 0..PARTITIONS {
        rig.disk.remove_dir_all(Path::new(&format!("/data/wide-{partition}"))).unwrap();
    }
    assert_eq!(rig.try_start(&image).unwrap().1.len(), PARTITIONS as usize);
}

#[test]
fn a_shorter_retention_applies_to_an_idle_replica() {
    let (rig, image) = (Rig::new(), wide_topic(&[], &[1]));
    let started = rig.start(&image);
    append(&started.replica("wide"), 0);
    started.run_tasks(0);
    assert_eq!(started.run_tasks(0), 0);
    let (name, value) = ("retention.ms".to_owned(), Some("1000".to_owned()));
    let setting = TopicSettingRecord { topic_id: vec![1; 16].into(), name, value };
    started.broker.publish(Arc::new(changed(&image, [Record::from(setting)])));
    for (after_ms, log_start) in [(0, 0), (1_001, 1)] {
        started.run_tasks(after_ms);
        assert_eq!(rig.checkpoint(LOG_START_CHECKPOINT)[&at("wide")], log_start);
    }
}
