// SPDX-License-Identifier: Apache-2.0
//! What a restore keeps of a tiered partition that has lost objects.
use odradek_tiering::substitute::{SUBSTITUTE_EPOCH, substitute_id};

use super::*;

impl Source {
    /// Stores a substitute for an object, without its first `skipped` offsets. With a negative number, it begins earlier.
    fn substitute(&self, object: usize, skipped: Offset) {
        let lost = self.entries[object].name;
        let (base, id) = ((lost.base + skipped).max(0), substitute_id(&lost, 100));
        let name = ObjectName { base, leader_epoch: SUBSTITUTE_EPOCH, id, previous: 0, ..lost };
        self.store_object("t", name, &ObjectList::new(2), &ProducerSnapshot::default());
    }

    /// Every fifth offset that the readers of a cluster cannot read.
    async fn unreadable_offsets(&self, cluster: &str) -> Vec<Offset> {
        let (bucket, state, mut unreadable) = (self.bucket(cluster), self.state(), Vec::new());
        for offset in (5..80).step_by(5) {
            if chain::tests::read_at(&bucket, self.key, &state, offset).await.is_none() {
                unreadable.push(offset);
            }
        }
        unreadable
    }
}

#[tokio::test(start_paused = true)]
async fn a_restore_loses_exactly_the_offsets_that_the_source_cannot_read() {
    // The last object of a group and its predecessor take the lists with them.
    let patterns = [&[3][..], &[7], &[4, 5], &[3, 4, 5], &[0, 1, 2], &[6, 7], &[1, 6, 7], &[1, 3, 5, 6, 7]];
    for (lost, content) in
        patterns.into_iter().flat_map(|lost| [None, Some("cut"), Some("lost")].map(|text| (lost, text)))
    {
        // The number of the first lost objects that have no substitute, and the offsets that the substitutes lack.
        for (unreplaced, skipped) in [(0, 0), (1, 0), (0, 5), (0, -30)] {
            let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
            for (index, &object) in lost.iter().enumerate() {
                source.store.remove(&source.path("old", object));
                if let Some(text) = content {
                    source.store.insert(&source.path("old", object), Bytes::from(text));
                }
                if index >= unreplaced {
                    source.substitute(object, skipped);
                }
            }
            let case = format!("{lost:?} with {content:?}, {unreplaced} unreplaced, {skipped} skipped");
            let (unreadable, outcome) =
                (source.unreadable_offsets("old").await, source.copy(Transfer::Upload, true).await.unwrap());
            assert_eq!(source.unreadable_offsets("new").await, unreadable, "{case}");
            let reported: Vec<_> = outcome.losses.iter().flat_map(|loss| loss.offsets.clone().step_by(5)).collect();
            assert_eq!(reported, if content == Some("lost") { Vec::new() } else { unreadable.clone() }, "{case}");

            // The restored cluster is a backup again, in which the accepted losses need no second approval.
            source.upload_snapshot("new", 1);
            let copy = source.verify("new").await.unwrap();
            assert_eq!((copy.losses, copy.given_up == 0), (Vec::new(), unreadable.is_empty()), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_objects_without_a_proof_names_the_key_of_their_approval() {
    let source = Source::new("t", BucketPhase::Tiered(TieredPhase::Active));
    for object in 3..8 {
        source.store.remove(&source.path("old", object));
    }
    source.substitute(7, 0);
    let losses = source.verify("old").await.unwrap().losses;
    assert_eq!(offsets(&losses), [(10, 70)]);
    let (_, key) = losses[0].reason.split_once("`trusted` under the key ").unwrap();
    source.store.insert(key, Bytes::from("trusted"));
    assert_eq!(offsets(&source.verify("old").await.unwrap().losses), [(30, 70)]);
}

#[tokio::test(start_paused = true)]
async fn a_copy_within_the_store_includes_the_substitute_for_a_damaged_block() {
    let (source, url) = (Source::new("t", BucketPhase::Tiered(TieredPhase::Active)), "s3://bucket".parse().unwrap());
    source.flip(&source.path("old", 3), 30);
    source.substitute(3, 0);
    assert_eq!(source.copy(Transfer::Copy(&url), false).await.unwrap().loss_count, 0);
    assert!(source.unreadable_offsets("new").await.is_empty());
}
