// SPDX-License-Identifier: Apache-2.0
//! The choice of a cut, and the chains that a restore makes end there.
use odradek_log::AbortedTransaction;
use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use odradek_records::{Batches, TransactionMarker};
use odradek_tiering::substitute::{SUBSTITUTE_EPOCH, substitute_id};

use super::*;

const PHASES: [BucketPhase; 2] =
    [BucketPhase::Backup(BackupPhase::Uploading), BucketPhase::Tiered(TieredPhase::Active)];

/// The batch at an offset of a log in which producer 1 has a transaction from 12 to its commit at 33.
fn transactional_batch(offset: Offset) -> Vec<u8> {
    let producer = ProducerIdAndEpoch { id: 1, epoch: 0 };
    if offset == 33 {
        let marker =
            TransactionMarker { producer, coordinator_epoch: 0, is_commit: true, version: TransactionVersion::V1 };
        let (mut batch, mut bytes) = (BatchBuilder::marker(marker, 0), Vec::new());
        batch.assign(offset, 0, None);
        batch.write_to(&mut bytes);
        return bytes;
    }
    let mut options = BatchOptions { base_offset: offset, partition_leader_epoch: 0, ..BatchOptions::default() };
    if offset == 12 {
        options = BatchOptions { producer_id: 1, producer_epoch: 0, base_sequence: 0, transactional: true, ..options };
    }
    let mut batch = BatchBuilder::new(options);
    batch.append(offset, None, Some(b"value".as_slice()), &[]);
    batch.build().to_vec()
}

/// That log in four objects of ten offsets, and snapshot 2 with a cut at `end`.
fn source_with_cut(phase: BucketPhase, end: Offset) -> Source {
    let mut source = Source::new("orders", phase);
    let (mut list, mut producers) = (ObjectList::new(3), ProducerSnapshot::default());
    source.entries.clear();
    for previous in 0..4 {
        let base = previous as Offset * 10;
        let name = ObjectName { generation: 3, base, end: base + 10, leader_epoch: 7, id: previous + 1, previous };
        let (mut builder, batches) = (ObjectBuilder::new(200, 0), (base..name.end).flat_map(transactional_batch));
        let batches: Vec<u8> = batches.collect();
        builder.push(&batches).unwrap();
        producers.apply(&batches, 0);
        let state = FooterState {
            topic_name: "orders".to_owned(),
            log_start: LogStart(0),
            end_epoch: 0,
            producers: producers.encode().into(),
            epochs: vec![EpochEntry { epoch: 0, start_offset: 0 }],
            aborted: Vec::new(),
        };
        let (object, footer) = builder.finish(source.key, name, &list, state, 0).unwrap();
        source.store.insert(&format!("old/{}", object_key(source.key, &name)), object);
        source.entries.push(footer.entry);
        list = footer.list;
    }
    let objects =
        Some(TieredObjects { head: source.entries[3], oldest: source.entries[0], ..TieredObjects::default() });
    source.apply(TieredPartitionRecord::new(source.key, &BucketState { generation: 3, objects, ..source.state() }));
    let stable = if (13..=33).contains(&end) { 12 } else { end };
    source.upload_with_cut("old", 2, Some((RECOVERY_POINT_MS, Some(CutEnd { end, stable }))));
    source
}

/// Copies the cut to the cluster `new`, and returns the state there and the lost offsets.
async fn restore(source: &Source) -> (BucketState, Vec<Range<Offset>>) {
    let choice = RestoreChoice { cluster_id: ClusterId::new("old").ok(), ..RestoreChoice::default() };
    let (backup, bucket) = (source.backups().open(&choice).await.unwrap(), source.bucket("new"));
    let (target, chains) = (
        Target { bucket: &bucket, transfer: Transfer::Upload, accepts_loss: true },
        PartitionChain::all_in(&backup.snapshot),
    );
    let outcome = Box::pin(Walk::new(&backup.bucket, Some(target), &chains, 1 << 20, &|_, _| {}).run()).await.unwrap();
    let state = outcome.shortened.get(&source.key).copied().unwrap_or(source.state());
    assert_eq!(state.check(), Ok(()));
    (state, outcome.losses.into_iter().map(|loss| loss.offsets).collect())
}

/// The offsets of all batches in the chain of the cluster `new`, and each object's aborted transactions.
async fn read_chain(source: &Source, state: &BucketState) -> (Vec<Offset>, Vec<Vec<AbortedTransaction>>) {
    let (bucket, mut offset) = (source.bucket("new"), state.log_start.0);
    let (mut offsets, mut aborted) = (Vec::new(), Vec::new());
    while offset < state.tiered_end() {
        let entry = chain::entries_at(&bucket, source.key, state, offset).await.unwrap()[0];
        let (object, footer) = chain::read_object(&bucket, source.key, &entry, source.key.topic).await.unwrap();
        let batches = Batches::new(&object[..entry.record_bytes as usize]);
        offsets.extend(batches.map(|batch| batch.unwrap().header.base_offset).filter(|at| *at >= state.log_start.0));
        aborted.push(footer.state.aborted);
        offset = entry.name.end;
    }
    (offsets, aborted)
}

#[tokio::test]
async fn a_chain_ends_at_any_cut_and_aborts_the_transaction_that_is_open_there() {
    for (phase, end) in PHASES.into_iter().flat_map(|phase| (6..=40).map(move |end| (phase, end))) {
        let source = source_with_cut(phase, end);
        let (state, losses) = restore(&source).await;
        let (offsets, aborted) = read_chain(&source, &state).await;
        assert_eq!((offsets, losses), ((5..end).collect(), Vec::new()), "{phase:?} at {end}");
        let is_open = (13..=33).contains(&end);
        if phase.is_backup() {
            assert_eq!(state.objects.unwrap().is_adopted, is_open, "at {end}");
        } else {
            for (index, listed) in aborted.iter().enumerate() {
                let listed: Vec<_> =
                    listed.iter().map(|one| (one.producer_id, one.first_offset, one.last_offset)).collect();
                assert_eq!(listed, Vec::from_iter((is_open && index > 0).then_some((1, 12, end))), "at {end}");
            }
        }
        let stored = source.store.objects().into_keys().filter(|key| key.starts_with("new/")).count();
        assert_eq!(stored, aborted.len(), "the target has no object above the cut at {end}");
        assert_eq!(restore(&source).await.0, state, "a repeated walk writes the same objects");
    }
}

#[tokio::test]
async fn the_cut_of_a_mirror_keeps_the_commit_of_a_transaction_that_reaches_beyond_it() {
    for phase in PHASES {
        let source = source_with_cut(phase, 25);
        source.upload_with_cut("old", 3, Some((200, Some(CutEnd { end: 25, stable: 25 }))));
        let (state, _) = restore(&source).await;
        let (offsets, aborted) = read_chain(&source, &state).await;
        assert_eq!((offsets.last(), aborted.concat()), (Some(&24), Vec::new()), "{phase:?}");
    }
}

#[tokio::test]
async fn only_a_lost_object_below_the_cut_is_a_loss() {
    for phase in PHASES {
        let source = source_with_cut(phase, 8);
        source.store.remove(&source.path("old", 1));
        assert_eq!(restore(&source).await.1, []);
        let source = source_with_cut(phase, 25);
        source.store.remove(&source.path("old", 2));
        let (state, losses) = restore(&source).await;
        assert_eq!((losses[0].clone(), state.tiered_end()), (12..25, if phase.is_backup() { 20 } else { 40 }));
    }
}

#[tokio::test]
async fn a_restore_takes_the_last_cut_unless_the_choice_names_a_time_or_the_newest_data() {
    let source = source_with_cut(PHASES[0], 25);
    source.upload_with_cut("old", 3, Some((200, Some(CutEnd { end: 35, stable: 35 }))));
    source.upload_with_cut("old", 4, None);
    let chosen = async |snapshot, at_ms, takes_newest| {
        let choice = RestoreChoice { snapshot, at_ms, takes_newest, ..RestoreChoice::default() };
        let (_, info, topics) = source.backups().describe(&choice).await.map_err(|error| error.to_string())?;
        Ok::<_, String>((info.number, info.recovery_point_ms, topics[0].offsets[0].end))
    };
    assert_eq!(chosen(None, None, false).await, Ok((3, Some(200), 35)));
    assert_eq!(chosen(None, None, true).await, Ok((4, None, 40)));
    assert_eq!(chosen(Some(3), None, true).await, Ok((3, None, 40)));
    assert_eq!(chosen(None, Some(200), false).await, Ok((3, Some(200), 35)));
    assert_eq!(chosen(None, Some(199), false).await, Ok((2, Some(RECOVERY_POINT_MS), 25)));
    let too_early = chosen(None, Some(76), false).await.unwrap_err();
    assert!(too_early.ends_with("its oldest moment is 1970-01-01T00:00:00.077Z, in snapshot 1"), "{too_early}");
}

#[tokio::test]
async fn a_substitute_that_reaches_into_an_open_transaction_is_rewritten_instead_of_copied() {
    let source = source_with_cut(PHASES[1], 25);
    let (bucket, second) = (source.bucket("old"), source.entries[1]);
    let state = chain::read_footer(&bucket, source.key, second.name, second.size).await.unwrap().state;
    let id = substitute_id(&second.name, 100);
    let name = ObjectName { base: 0, leader_epoch: SUBSTITUTE_EPOCH, id, previous: 0, ..second.name };
    let mut builder = ObjectBuilder::new(200, 0);
    builder.push(&(0..20).flat_map(transactional_batch).collect::<Vec<_>>()).unwrap();
    let (object, _) = builder.finish(source.key, name, &ObjectList::new(3), state, 0).unwrap();
    source.store.insert(&format!("old/{}", object_key(source.key, &name)), object);
    source.store.remove(&source.path("old", 0));

    let (state, losses) = restore(&source).await;
    assert_eq!(losses, []);
    assert!(!source.store.objects().keys().any(|key| key.starts_with("new/") && key.contains("substitutes")));
    let (offsets, aborted) = read_chain(&source, &state).await;
    assert_eq!(offsets, (5..25).collect::<Vec<_>>());
    assert!(aborted.iter().all(|listed| listed.len() == 1), "{aborted:?}");
}
