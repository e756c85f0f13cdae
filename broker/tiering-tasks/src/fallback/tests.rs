// SPDX-License-Identifier: Apache-2.0
//! Tests of the search for fallbacks, in buckets that a copy of the cluster has written to.

use bytes::Bytes;
use odradek_model::LogStart;
use odradek_tiering::substitute::substitute_id;
use odradek_tiering::{FooterState, ObjectBuilder, ObjectList};

use super::*;
use crate::chain::tests::{Chain, KEY, batch};

/// The id of an object from a copy of the cluster.
const FOREIGN_ID: u64 = u64::MAX;

pub(crate) fn key_of(name: &ObjectName) -> String {
    format!("c/{}", object_key(KEY, name))
}

/// Stores an object that no list names, with batches at these offsets.
fn insert(chain: &Chain, name: ObjectName, offsets: &[Offset], end_epoch: i32) -> ObjectName {
    let (name, mut builder) = (ObjectName { previous: 0, ..name }, ObjectBuilder::new(1, 0));
    for offset in offsets {
        builder.push(&batch(*offset)).unwrap();
    }
    let (topic_name, producers, epochs, aborted) = (String::new(), Bytes::new(), Vec::new(), Vec::new());
    let state = FooterState { topic_name, log_start: LogStart(0), end_epoch, producers, epochs, aborted };
    let (object, _) = builder.finish(KEY, name, &ObjectList::new(2), state, i64::from(name.id as u32)).unwrap();
    chain.store.insert(&key_of(&name), object);
    name
}

/// Stores a substitute for all records of an object. A higher number makes it newer.
pub(crate) fn insert_substitute(chain: &Chain, lost: ObjectName, number: u64) -> ObjectName {
    let name = ObjectName { leader_epoch: SUBSTITUTE_EPOCH, id: substitute_id(&lost, number), ..lost };
    insert(chain, name, &[lost.base, lost.base + 2, lost.base + 4], 1)
}

/// Damages the block with this number.
pub(crate) fn flip(chain: &Chain, name: &ObjectName, block: usize) {
    let mut object = chain.store.object(&key_of(name)).unwrap().to_vec();
    object[block * batch(0).len() + 15] ^= 1;
    chain.store.insert(&key_of(name), object.into());
}

fn lose(chain: &Chain, objects: impl IntoIterator<Item = usize>) {
    for object in objects {
        chain.store.remove(&chain.key(object));
    }
}

async fn found_at(chain: &Chain, offset: Offset) -> Option<ObjectName> {
    find(&chain.bucket, KEY, &chain.state(0), offset).await.unwrap().map(|entry| entry.name)
}

/// Follows the advice in the status.
fn approve(chain: &Chain) {
    let sentences = chain.bucket.stats().unreadable;
    let (_, key) = sentences.iter().find_map(|sentence| sentence.split_once("`trusted` under the key ")).unwrap();
    chain.store.insert(key, "trusted\n".into());
}

#[tokio::test(start_paused = true)]
async fn no_run_of_lost_objects_lets_a_reader_get_the_records_of_a_copy_of_the_cluster() {
    for (first, last) in (0..11).flat_map(|last| (0..=last).map(move |first| (first, last))) {
        let chain = Chain::of_uploaders(&[1, 1, 2, 3, 3, 3, 3, 4, 5, 5, 5]);
        lose(&chain, first..=last);
        for object in 0..11 {
            let foreign = ObjectName { id: FOREIGN_ID, ..chain.name(object) };
            insert(&chain, foreign, &[foreign.base + 1], 1);
            insert_substitute(&chain, foreign, 1);
        }
        for own in (0..11).map(|object| chain.name(object)) {
            let found = found_at(&chain, own.base).await;
            assert!(found.is_none_or(|found| found == own), "{found:?} after the loss of {first} to {last}");
        }
        assert_eq!(is_loss_replaced(&chain.bucket, KEY, &chain.state(0), first as Offset * 1000).await, Ok(false));
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_of_the_same_leader_proves_all_objects_before_two_holes() {
    let chain = Chain::of_uploaders(&[1, 2, 2, 3, 4, 5, 5, 6, 6, 6, 6, 6, 6]);
    lose(&chain, [7, 8, 11, 12]);
    // The leader has changed within the first hole.
    assert_eq!(found_at(&chain, 3000).await, None);

    let chain = Chain::of_uploaders(&[1, 2, 2, 3, 4, 5, 5, 5, 5, 6, 7, 7, 7]);
    lose(&chain, [1, 7, 8, 11, 12]);
    for object in [2, 3, 4, 6, 9, 10] {
        assert_eq!(found_at(&chain, object as Offset * 1000).await, Some(chain.name(object)));
    }
    let substitute = insert_substitute(&chain, chain.name(1), 1);
    assert_eq!(found_at(&chain, 1000).await, Some(substitute));
    assert_eq!(is_loss_replaced(&chain.bucket, KEY, &chain.state(0), 1000).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn without_a_proof_an_object_needs_an_approval_and_the_chains_epoch_and_no_rival() {
    let chain = Chain::of_uploaders(&[1, 2, 3, 4, 4]);
    lose(&chain, [2, 3, 4]);
    let (intact, substitute) = (chain.name(1), insert_substitute(&chain, chain.name(2), 1));
    insert(&chain, ObjectName { end: 1006, id: 50, ..intact }, &[1004], 0);
    assert_eq!((found_at(&chain, 1000).await, found_at(&chain, 2000).await), (None, None));
    approve(&chain);
    assert_eq!((found_at(&chain, 1000).await, found_at(&chain, 2000).await), (Some(intact), Some(substitute)));
    insert(&chain, ObjectName { end: 1005, id: 51, ..intact }, &[1003], 1);
    assert_eq!(found_at(&chain, 1000).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_substitute_stays_valid_after_the_object_that_it_names_was_merged() {
    let mut chain = Chain::of_uploaders(&[1, 2, 2, 3, 3]);
    let substitute = insert_substitute(&chain, ObjectName { id: chain.name(3).id, ..chain.name(1) }, 1);
    for input in chain.merge_from(3) {
        chain.store.remove(&key_of(&input));
    }
    lose(&chain, [1]);
    assert_eq!(found_at(&chain, 1000).await, Some(substitute));
}

#[tokio::test(start_paused = true)]
async fn damaged_substitutes_hide_no_intact_one() {
    let chain = Chain::new(3);
    lose(&chain, [1]);
    let substitutes: Vec<_> = (1..=20).map(|number| insert_substitute(&chain, chain.name(1), number)).collect();
    for damaged in substitutes.iter().filter(|name| **name != substitutes[12]) {
        flip(&chain, damaged, 2);
    }
    assert_eq!(found_at(&chain, 1000).await, Some(substitutes[12]));
}

#[tokio::test(start_paused = true)]
async fn a_substitute_with_damage_in_another_block_hides_no_approved_one() {
    let chain = Chain::of_uploaders(&[1, 2, 3, 4, 4]);
    lose(&chain, [2, 3, 4]);
    let [damaged, intact] = [1, 2].map(|number| insert_substitute(&chain, chain.name(2), number));
    flip(&chain, &damaged, 2);
    assert_eq!(found_at(&chain, 2000).await, None);
    approve(&chain);
    assert_eq!(found_at(&chain, 2000).await, Some(intact));
    chain.store.remove(&key_of(&intact));
    assert_eq!(found_at(&chain, 2000).await, Some(damaged));
    assert_eq!(find_intact(&chain.bucket, KEY, &chain.state(0), 2000).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_partly_damaged_substitute_hides_no_intact_object_from_a_caller_that_needs_several_blocks() {
    let chain = Chain::new(3);
    flip(&chain, &insert_substitute(&chain, chain.name(1), 1), 2);
    let found = find_intact(&chain.bucket, KEY, &chain.state(0), 1000).await.unwrap();
    assert_eq!(found.map(|entry| entry.name), Some(chain.name(1)));
    assert!(read_batches(&chain.bucket, KEY, &chain.state(0), 1000, READ_BYTES).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_uncommitted_gap_is_no_fallback() {
    let chain = Chain::new(3);
    lose(&chain, [1]);
    insert(&chain, ObjectName { id: 50, ..chain.name(1) }, &[], -1);
    assert_eq!(found_at(&chain, 1000).await, None);
}

#[tokio::test(start_paused = true)]
async fn each_record_of_a_lost_merge_is_found_in_its_inputs_however_many_merges_are_nested() {
    // If the successor is lost too, no list names the merged object.
    for (merges, has_lost_successor) in [(2, false), (2, true), (70, false), (70, true)] {
        let mut chain = Chain::new(1);
        for _ in 0..merges {
            // Only a merged object ever contains the records of the second object.
            chain.append(Vec::new());
            chain.append(Vec::new());
            chain.merge_from(0);
        }
        let last_input = chain.name(0).end - 2000..chain.name(0).end - 1000;
        lose(&chain, [0]);
        if has_lost_successor {
            chain.append(Vec::new());
            lose(&chain, [1]);
        }
        let state = chain.state(0);
        for offset in [0, 1000, 2000, 3000].map(|distance| last_input.start - distance) {
            assert!(found_at(&chain, offset).await.is_some(), "offset {offset} after {merges} merges");
            assert!(find_object(&chain.bucket, KEY, &state, offset).await.unwrap().is_some());
        }
        chain.store.remove(&key_of(&found_at(&chain, last_input.start).await.unwrap()));
        let last = find_last_object(&chain.bucket, KEY, &state, 0..state.tiered_end()).await.unwrap();
        assert_eq!(last.map(|entry| (entry.name.base, entry.name.end)), Some((0, last_input.start)));
    }
}
