// SPDX-License-Identifier: Apache-2.0
//! How an open cut follows the metadata.

use odradek_metadata::records::{PartitionRecord, TopicRecord};
use odradek_model::{ObjectEntry, ObjectName, TieredPhase};
use uuid::Uuid;

use super::*;

const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId(Uuid::from_bytes([1; 16])), partition: 0 };
const BACKUP: BucketPhase = BucketPhase::Backup(BackupPhase::Uploading);

/// A backup whose objects have ten offsets each.
fn state(start: Offset, end: Offset) -> BucketState {
    let entry = |offset: Offset| ObjectEntry {
        name: ObjectName { generation: 2, base: offset / 10 * 10, end: offset / 10 * 10 + 10, ..ObjectName::default() },
        ..ObjectEntry::default()
    };
    let objects =
        (start < end).then(|| TieredObjects { head: entry(end - 1), oldest: entry(start), ..Default::default() });
    BucketState { phase: BACKUP, generation: 2, version: 0, log_start: LogStart(start), objects }
}

fn image(state: &BucketState, leader_epoch: LeaderEpoch) -> Arc<Image> {
    let id = Bytes::from_static(&[1; 16]);
    let (replicas, isr) = (vec![0], vec![0]);
    let records: [Record; 3] = [
        TopicRecord { id: id.clone(), name: "t".into(), ..TopicRecord::default() }.into(),
        PartitionRecord { topic_id: id, replicas, isr, leader: 0, leader_epoch, ..PartitionRecord::default() }.into(),
        TieredPartitionRecord::new(KEY, state).into(),
    ];
    Arc::new(Image::from_records(records, 70, 8, 9).unwrap())
}

/// A cut from `start` to `end`, which has begun while the backup had the offsets 0 to 19.
fn open(start: Offset, end: Offset) -> OpenCut {
    let (state, end) = (state(0, 20), CutEnd { end, stable: end });
    let noted = NotedPartition { leader: BrokerId(0), leader_epoch: 0, start: LogStart(start), end, state };
    OpenCut::new(7, &image(&state, 0), image(&state, 0), [(KEY, noted)].into()).unwrap()
}

/// The state and the end that the cut has after these states of the metadata.
fn finish(mut cut: OpenCut, states: &[BucketState]) -> Result<(BucketState, Option<Offset>), String> {
    for state in states {
        cut.observe(&image(state, 0), None)?;
    }
    if cut.unconfirmed().count() > 0 {
        cut.confirm(KEY);
    }
    cut.lagging().map_or(Ok(()), Err)?;
    let cut = cut.finish();
    Ok((**cut.image.bucket_state(KEY).unwrap(), cut.ends.get(&KEY).map(|end| end.end)))
}

#[test]
fn a_cut_keeps_the_first_state_that_reaches_its_end() {
    assert_eq!(finish(open(0, 20), &[state(0, 40)]), Ok((state(0, 20), None)));
    assert_eq!(finish(open(0, 35), &[state(0, 30), state(0, 40), state(90, 90)]), Ok((state(0, 40), Some(35))));
    let waiting = finish(open(0, 35), &[state(0, 30)]).unwrap_err();
    assert!(waiting.starts_with("t-0: broker 0 has not uploaded offsets 30 to 34"), "{waiting}");
}

#[test]
fn a_cut_has_the_log_start_of_its_moment() {
    assert!(finish(open(5, 20), &[]).is_err(), "deleted records must not return");
    assert_eq!(finish(open(5, 40), &[state(15, 30), state(25, 40)]), Ok((state(5, 40), None)));
    assert_eq!(finish(open(25, 25), &[state(30, 40)]), Ok((state(25, 25), None)));
    assert!(finish(open(5, 40), &[state(20, 40)]).unwrap_err().contains("deleted records before their upload"));
}

#[test]
fn a_cut_keeps_its_log_start_and_its_leader_while_the_ends_are_noted() {
    let (first, trimmed, end) = (state(0, 20), state(15, 30), CutEnd { end: 40, stable: 40 });
    let noted = NotedPartition { leader: BrokerId(0), leader_epoch: 0, start: LogStart(5), end, state: trimmed };
    let begin = |leader_epoch| OpenCut::new(7, &image(&first, 0), image(&trimmed, leader_epoch), [(KEY, noted)].into());
    assert_eq!(finish(begin(0).unwrap(), &[state(15, 40)]), Ok((state(5, 40), None)));
    assert!(begin(1).unwrap_err().contains("its leader"));
}

#[test]
fn a_new_leader_ends_a_cut_that_waits_for_the_partition_and_a_switch_is_a_shortfall() {
    let tiered = BucketState { phase: BucketPhase::Tiered(TieredPhase::Active), ..state(0, 40) };
    let (elected, switched) = (image(&state(0, 40), 1), image(&tiered, 0));
    assert!(open(0, 35).observe(&elected, None).unwrap_err().contains("leader has changed"));
    for changed in [&elected, &switched] {
        let mut cut = open(0, 20);
        assert_eq!((cut.observe(changed, None), cut.shortfall()), (Ok(()), None));
    }
    let mut cut = open(0, 35);
    cut.observe(&switched, None).unwrap();
    assert!(cut.shortfall().unwrap().contains("switched"));
    let cut = cut.finish();
    assert_eq!((**cut.image.bucket_state(KEY).unwrap(), cut.incomplete), (state(0, 20), [KEY.topic].into()));

    let is_short =
        |first: &Image| OpenCut::new(7, first, image(&state(0, 0), 0), [].into()).unwrap().shortfall().is_some();
    assert_eq!([is_short(&Image::empty()), is_short(&image(&state(0, 0), 0))], [false, true]);
}

#[test]
fn a_trim_behind_an_open_transaction_costs_only_its_own_topic() {
    for (stable, is_own_doing) in [(20, true), (25, false)] {
        let mut cut = open(5, 40);
        cut.pending.get_mut(&KEY).unwrap().end.stable = stable;
        assert_eq!(cut.observe(&image(&state(40, 40), 0), None).is_ok(), is_own_doing);
        assert_eq!(cut.shortfall().is_some(), is_own_doing);
    }
}

#[test]
fn only_a_short_lived_topic_is_left_out_silently_if_it_is_deleted_before_its_upload() {
    let (with_topic, without) = (open(0, 20).finish(), Cut::new(1, Image::empty().into()));
    for (previous, is_silent) in [(Some(with_topic), false), (None, false), (Some(without), true)] {
        let mut cut = open(0, 35);
        cut.observe(&Image::empty(), previous.as_ref()).unwrap();
        assert_eq!(cut.shortfall().is_none(), is_silent);
        assert_eq!(cut.finish().image.topics().count(), 0);
    }
}

#[test]
fn positions_are_noted_before_records_and_schemas_after_them() {
    let stages =
        ["__consumer_offsets", "connect-offsets", "orders", "_schemas"].map(|topic| FlushStage::of(topic, BACKUP));
    assert_eq!(stages, FlushStage::ALL);
    assert_eq!([SHARE_STATE_TOPIC, "mm2-offsets.a.internal"].map(|topic| FlushStage::of(topic, BACKUP)), stages[..2]);
    assert_eq!(FlushStage::of("carbon-offsets", BucketPhase::Tiered(TieredPhase::Active)), FlushStage::Records);
}
