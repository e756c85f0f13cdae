// SPDX-License-Identifier: Apache-2.0
//! Whatever is wrong with the objects of one topic, the purge of another topic takes a bounded time.
use odradek_tiering::keys::topic_prefix;

use super::*;

/// A slow store needs 600 seconds to return these inputs, and failing to delete them one by one takes 2,000 seconds.
const INPUTS: Offset = 300;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Trouble {
    Refused(Operation),
    SlowStore,
}

impl Test {
    /// Commits a chain of one object that has replaced many. Returns its inputs.
    fn commit_large_merge(&mut self) -> Vec<Footer> {
        for object in std::mem::take(&mut self.chain) {
            self.store.remove(&self.path(&object));
        }
        let mut inputs: Vec<Footer> = Vec::new();
        for end in 1..=INPUTS {
            inputs.push(self.upload(inputs.last(), end, None));
        }
        let entries: Vec<_> = inputs.iter().map(|input| input.entry).collect();
        self.chain =
            vec![self.merge(&entries, &self.upload(inputs.last(), INPUTS + 10, None)); INPUTS as usize / 10 + 1];
        self.commit(0, INPUTS + 10);
        inputs
    }

    /// Creates and deletes a topic with one object. Returns the path of that object.
    fn purge_other_topic(&mut self, name: &str) -> String {
        let topic = TopicId(self.manager.parts.random.uuid());
        let (key, id) = (TopicIdPartition { topic, partition: 0 }, Bytes::copy_from_slice(topic.0.as_bytes()));
        let state = TieredPartitionRecord::new(key, self.image.bucket_state(self.key).unwrap());
        self.apply(&[
            TopicRecord { id: id.clone(), name: name.into(), ..TopicRecord::default() }.into(),
            PartitionRecord { topic_id: id, replicas: vec![0], isr: vec![0], ..PartitionRecord::default() }.into(),
            state.into(),
        ]);
        self.decide(&DeleteTopics { topics: vec![TopicReference::Id(topic)] }.into());
        let path = format!("c/{}", object_key(key, &self.chain[0].entry.name));
        self.store.insert(&path, Bytes::new());
        path
    }
}

#[tokio::test(start_paused = true)]
async fn the_trouble_of_one_topic_delays_the_purge_of_another_by_at_most_one_budget() {
    for trouble in [Trouble::Refused(Operation::Delete), Trouble::Refused(Operation::Get), Trouble::SlowStore] {
        // A new controller finds the inputs only in its full listing.
        for is_new_controller in [false, true] {
            let (mut test, case) = (Test::new(), format!("{trouble:?}, new controller: {is_new_controller}"));
            test.store.set_faults(StoreFaults::default());
            if !is_new_controller {
                test.run_for(DELAY + 20).await;
            }
            let inputs = test.commit_large_merge();
            match trouble {
                Trouble::Refused(operation) => {
                    test.store.set_refusal(Some((operation, format!("c/{}", topic_prefix(test.key.topic)))));
                }
                Trouble::SlowStore => {
                    test.store.set_faults(StoreFaults { latency: Duration::from_secs(2), ..StoreFaults::default() });
                }
            }
            for name in ["a", "b"] {
                let path = test.purge_other_topic(name);
                // Two delays, one budget, and the other requests of two rounds.
                test.run_for(4 * DELAY).await;
                assert!(test.store.object(&path).is_none(), "{case}");
                let status = test.manager.status();
                assert_eq!(status.has_failed_deletion, trouble != Trouble::SlowStore, "{case}: {status:?}");
            }
            test.store.set_refusal(None);
            test.store.set_faults(StoreFaults::default());
            test.run_for(2 * DELAY).await;
            assert!(!inputs.iter().any(|input| test.is_stored(input)) && test.is_stored(&test.chain[0]), "{case}");
            assert_eq!(test.manager.status().problems, [""; 0], "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn expired_objects_that_the_store_has_refused_to_delete_do_not_wait_for_the_next_full_listing() {
    for deletes_topic in [false, true] {
        let mut test = Test::new();
        test.store.set_refusal(Some((Operation::Delete, format!("c/{}", topic_prefix(test.key.topic)))));
        test.commit(25, 30);
        if deletes_topic {
            test.decide(&DeleteTopics { topics: vec![TopicReference::Id(test.key.topic)] }.into());
        }
        test.run_for(4 * DELAY).await;
        assert!(test.manager.status().has_failed_deletion && test.stored_bases().len() == 4);
        test.store.set_refusal(None);
        test.run_for(2 * DELAY).await;
        assert!(!test.manager.status().has_failed_deletion);
        assert_eq!(test.stored_bases(), if deletes_topic { vec![] } else { vec![20, 30] });
    }
}
