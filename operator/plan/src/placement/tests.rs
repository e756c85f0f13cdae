// SPDX-License-Identifier: Apache-2.0
//! Properties that every plan has, on random placements, and the cost of planning a large cluster.

#![expect(clippy::print_stdout, reason = "prints measurements")]

mod automatic;
mod loads;
mod reports;
mod volumes;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::prelude::*;

use super::*;

const GIB: u64 = 1024 * 1024 * 1024;

fn broker(id: i32, rack: Option<&str>) -> LayoutBroker {
    LayoutBroker { id, rack: rack.map(str::to_owned), is_alive: true, ..LayoutBroker::default() }
}

fn partition(topic: &str, index: i32, replicas: &[i32], bytes: u64) -> LayoutPartition {
    LayoutPartition {
        topic: Arc::from(topic),
        index,
        replicas: replicas.to_vec(),
        has_leader: true,
        bytes,
        ..LayoutPartition::default()
    }
}

fn leave(ids: &[i32]) -> Wish {
    Wish { leaving: ids.iter().copied().collect(), ..Wish::default() }
}

fn balanced() -> Wish {
    Wish { balance: true, ..Wish::default() }
}

/// Starts step after step, each completed before the next, until nothing is left. Returns the bytes copied.
fn execute(layout: &mut Layout, wish: &Wish) -> u64 {
    let mut bytes = 0;
    let mut moved: BTreeMap<(Arc<str>, i32), BTreeSet<i32>> = BTreeMap::new();
    for _ in 0..10_000 {
        let plan = plan(layout, wish);
        let step: Vec<Move> = next_step(layout, &plan).into_iter().cloned().collect();
        if step.is_empty() {
            assert!(plan.moves.is_empty(), "no step although moves are left: {:?}", plan.moves);
            return bytes;
        }
        for next in step {
            bytes += next.bytes();
            let received = moved.entry((next.topic.clone(), next.index)).or_default();
            for broker in next.added() {
                assert!(received.insert(broker), "{}-{} is copied twice to {broker}", next.topic, next.index);
            }
            layout.apply(&next);
        }
    }
    panic!("the plan does not converge");
}

fn replicas_by_broker(layout: &Layout) -> BTreeMap<i32, usize> {
    layout.brokers.iter().map(|broker| (broker.id, layout.replicas_on(broker.id))).collect()
}

fn leaders_by_broker(layout: &Layout) -> BTreeMap<i32, usize> {
    let count = |id| layout.partitions.iter().filter(|partition| partition.replicas.first() == Some(&id)).count();
    layout.brokers.iter().map(|broker| (broker.id, count(broker.id))).collect()
}

/// 30 partitions with 3 replicas on 3 brokers, and further brokers without any.
fn grown(brokers: i32) -> Layout {
    Layout {
        brokers: (0..brokers).map(|id| broker(id, None)).collect(),
        partitions: (0..30).map(|i| partition("t", i, &[i % 3, (i + 1) % 3, (i + 2) % 3], GIB / 100)).collect(),
        measurement: None,
    }
}

#[test]
fn new_brokers_get_their_share_of_replicas_and_leaders_and_nothing_else_moves() {
    let mut layout = grown(5);
    let bytes = execute(&mut layout, &balanced());
    assert!(replicas_by_broker(&layout).values().all(|count| (17..=19).contains(count)), "{layout:?}");
    assert!(leaders_by_broker(&layout).values().all(|count| (5..=7).contains(count)), "{layout:?}");
    // 36 of 90 replicas belong on the two new brokers.
    assert!(bytes <= 36 * (GIB / 100), "{bytes}");
}

#[test]
fn new_brokers_get_replicas_of_each_topic() {
    // Groups commit to one partition of many, so its size is unlike that of the others.
    for large in 0..50 {
        let mut layout = grown(3);
        let internal = |index| partition("__consumer_offsets", index, &[0], if index == large { 50_000 } else { 0 });
        layout.partitions = (0..50).map(internal).collect();
        layout.partitions.extend((0..12).map(|index| partition("orders", index, &[0], 3_000 + 17 * index as u64)));
        execute(&mut layout, &balanced());
        let orders = layout.partitions.iter().filter(|partition| &*partition.topic == "orders");
        let used: BTreeSet<i32> = orders.flat_map(|partition| partition.replicas.iter().copied()).collect();
        assert_eq!(used, [0, 1, 2].into(), "partition {large} is large");
    }
}

#[test]
fn only_replicas_of_leaving_brokers_move_away() {
    let mut layout = grown(5);
    execute(&mut layout, &balanced());
    let before = layout.clone();
    let on_leaving = (before.replicas_on(3) + before.replicas_on(1)) as u64;
    let bytes = execute(&mut layout, &leave(&[1, 3]));
    assert_eq!((layout.replicas_on(1), layout.replicas_on(3)), (0, 0));
    assert_eq!(bytes, on_leaving * (GIB / 100));
    assert!(leaders_by_broker(&layout).iter().all(|(id, count)| [1, 3].contains(id) || (8..=12).contains(count)));
}

#[test]
fn a_broker_that_is_down_keeps_its_rack_and_gets_no_replica_that_another_can_have() {
    let rack = |id: i32| ["a", "b", "c"][id as usize % 3];
    let mut layout = Layout {
        brokers: (0..6).map(|id| broker(id, Some(rack(id)))).collect(),
        partitions: vec![partition("t", 0, &[0, 1, 5], GIB)],
        measurement: None,
    };
    layout.brokers[2].is_alive = false;
    let waits = plan(&layout, &leave(&[5]));
    assert_eq!((&waits.moves[0].replicas[..], waits.obstacles), (&[0, 1, 2][..], vec![]));
    for broker in &mut layout.brokers {
        broker.rack = None;
    }
    assert!(!plan(&layout, &leave(&[5])).moves[0].replicas.contains(&2));
}

#[test]
fn impossible_wishes_name_the_obstacle() {
    let too_few = plan(&grown(3), &leave(&[2]));
    assert!(too_few.moves.is_empty());
    let expected = Obstacle::TooFewBrokers { partition: "t-0".into(), replicas: 3, brokers: 2 };
    assert_eq!(too_few.obstacles.first(), Some(&expected));

    let mut layout = Layout {
        brokers: vec![broker(0, Some("a")), broker(1, Some("b")), broker(2, Some("b"))],
        partitions: vec![partition("t", 0, &[0, 1], GIB)],
        measurement: None,
    };
    let expected = Obstacle::TooFewRacks { partition: "t-0".into(), present: 2, left: 1 };
    assert_eq!(plan(&layout, &leave(&[0])).obstacles, [expected]);
    // The rack of a lost broker protects nothing any more.
    layout.brokers[0].is_alive = false;
    assert_eq!(plan(&layout, &leave(&[0])).moves.len(), 1);

    layout.brokers[2].space = Some(Space { total: 10 * GIB, free: 3 * GIB / 2 });
    assert_eq!(
        plan(&layout, &leave(&[1])).obstacles,
        [Obstacle::TooLittleSpace { partition: "t-0".into(), bytes: GIB }]
    );
}

#[test]
fn internal_topics_do_not_block_since_the_controller_lowers_their_replication_factor() {
    let internal = partition("__consumer_offsets", 0, &[0, 1, 2], 1);
    let layout =
        Layout { brokers: (0..3).map(|id| broker(id, None)).collect(), partitions: vec![internal], measurement: None };
    let plan = plan(&layout, &leave(&[1, 2]));
    assert_eq!(plan, Plan::default());
}

#[test]
fn the_replication_factor_of_a_topic_can_change() {
    let mut layout = grown(5);
    let wish = |factor| Wish { replication: [("t".to_owned(), factor)].into(), ..Wish::default() };
    execute(&mut layout, &wish(4));
    assert!(layout.partitions.iter().all(|partition| partition.replicas.len() == 4));
    let leaders = leaders_by_broker(&layout);
    assert_eq!(execute(&mut layout, &wish(1)), 0);
    assert!(layout.partitions.iter().all(|partition| partition.replicas.len() == 1));
    assert!(leaders.values().max() <= Some(&12), "{leaders:?}");
    assert!(matches!(plan(&layout, &wish(6)).obstacles[0], Obstacle::TooFewBrokers { replicas: 6, brokers: 5, .. }));
}

#[test]
fn a_broker_copies_a_limited_number_of_bytes_at_a_time() {
    let layout = Layout {
        brokers: vec![broker(0, None), broker(1, None)],
        partitions: (0..10).map(|i| partition("t", i, &[0], GIB * 2 / 5)).collect(),
        measurement: None,
    };
    let all = plan(&layout, &leave(&[0]));
    assert_eq!((all.moves.len(), next_step(&layout, &all).len()), (10, 2));
    let mut copying = layout.clone();
    for partition in &mut copying.partitions[..2] {
        (partition.replicas, partition.adding, partition.removing) = (vec![1], vec![1], vec![0]);
        partition.bytes_to_copy = partition.bytes;
    }
    let rest = plan(&copying, &leave(&[0]));
    assert_eq!((rest.moves.len(), next_step(&copying, &rest).len()), (8, 0), "moves in progress count");
    copying.partitions[0].bytes_to_copy = 0;
    assert_eq!(next_step(&copying, &rest).len(), 1);
    copying.partitions.iter_mut().for_each(|partition| partition.has_leader = false);
    assert!(next_step(&copying, &rest).is_empty(), "there is nothing to copy from");
}

/// Brokers in up to 3 racks, partitions with up to 3 replicas in as many racks as possible, and brokers that leave.
fn layouts() -> impl Strategy<Value = (Layout, BTreeSet<i32>)> {
    (3..9_usize, 1..4_usize).prop_flat_map(|(brokers, racks)| {
        let shape = (1..4_usize, 0..brokers, 0..5_u64, any::<bool>());
        let leaving = prop::collection::btree_set(0..brokers as i32, 0..3);
        (prop::collection::vec(shape, 0..60), leaving).prop_map(move |(partitions, leaving)| {
            let rack = |id: usize| (racks > 1).then(|| ["a", "b", "c"][id % racks]);
            let brokers_list = (0..brokers).map(|id| broker(id as i32, rack(id))).collect();
            let partitions = partitions.into_iter().enumerate().map(|(i, (factor, first, size, is_reversed))| {
                let mut replicas: Vec<i32> = (0..factor).map(|n| ((first + n) % brokers) as i32).collect();
                if is_reversed {
                    replicas.reverse();
                }
                partition("t", i as i32, &replicas, size * size * 1000)
            });
            (Layout { brokers: brokers_list, partitions: partitions.collect(), measurement: None }, leaving)
        })
    })
}

fn racks_of(layout: &Layout, replicas: &[i32]) -> usize {
    let rack = |id: &i32| layout.brokers.iter().find(|broker| broker.id == *id).and_then(|broker| broker.rack.clone());
    replicas.iter().map(rack).collect::<BTreeSet<_>>().len()
}

proptest! {
    #[test]
    fn every_plan_converges_and_respects_racks(((before, leaving), balance) in (layouts(), any::<bool>())) {
        let wish = Wish { leaving: leaving.clone(), balance, ..Wish::default() };
        let obstacles = plan(&before, &wish).obstacles;
        let mut after = before.clone();
        execute(&mut after, &wish);
        prop_assert_eq!(plan(&after, &wish).moves, []);
        for (old, new) in before.partitions.iter().zip(&after.partitions) {
            let unique: BTreeSet<i32> = new.replicas.iter().copied().collect();
            prop_assert_eq!(unique.len(), old.replicas.len(), "the replication factor stays");
            prop_assert!(racks_of(&after, &new.replicas) >= racks_of(&before, &old.replicas));
            let is_left = new.replicas.iter().any(|id| leaving.contains(id));
            prop_assert!(!is_left || !obstacles.is_empty(), "{:?} is left on a leaving broker", new);
        }
    }
}

/// Acceptance: prints the seconds and the memory for 200 brokers and 100,000 partitions. A planner that reads all
/// partitions for each move needs billions of steps here, and exceeds the timeout of the test runner.
#[test]
fn a_large_cluster_is_planned() {
    let (brokers, partitions) = (200, 100_000);
    let rack = |id: i32| Some(["a", "b", "c"][id as usize % 3]);
    // The last 20 brokers are new.
    let replicas = |i: i32| [i % 180, (i + 1) % 180, (i + 2) % 180];
    let layout = Layout {
        brokers: (0..brokers).map(|id| broker(id, rack(id))).collect(),
        partitions: (0..partitions).map(|i| partition("t", i, &replicas(i), u64::from(i as u32 % 97) * 1000)).collect(),
        measurement: None,
    };
    let begun = std::time::Instant::now();
    let grow = plan(&layout, &balanced());
    let grown_in = begun.elapsed();
    let shrink = plan(&layout, &leave(&[7, 77, 177]));
    let seconds = begun.elapsed();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or("unknown").trim();
    println!(
        "200 brokers, 100,000 partitions: 20 new brokers {grown_in:.2?} ({} moves), 3 leaving {:.2?} ({} moves), peak \
         memory of the process {peak}",
        grow.moves.len(),
        seconds.saturating_sub(grown_in),
        shrink.moves.len(),
    );
    // A tenth of 300,000 replicas belongs on the new brokers, and a tenth of the bytes.
    let copied: usize = grow.moves.iter().map(|next| next.added().count()).sum();
    let all_bytes: u64 = layout.partitions.iter().map(|partition| 3 * partition.bytes).sum();
    assert!((25_000..=33_000).contains(&copied), "{copied}");
    assert!((all_bytes / 12..=all_bytes / 9).contains(&grow.bytes()), "{} of {all_bytes}", grow.bytes());
}

#[test]
fn a_tiered_replica_copies_only_its_tail_and_needs_space_for_its_local_size() {
    let tiered = |index| LayoutPartition { uploaded_bytes: 10 * GIB - 1000, ..partition("t", index, &[0], 10 * GIB) };
    let mut layout = Layout {
        brokers: vec![broker(0, None), broker(1, None)],
        partitions: (0..3).map(tiered).collect(),
        measurement: None,
    };
    let all = plan(&layout, &leave(&[0]));
    assert_eq!((all.bytes(), next_step(&layout, &all).len()), (3000, 3));

    // The volume has space for two replicas, and a move in progress takes one of these places.
    layout.brokers[1].space = Some(Space { total: 30 * GIB, free: 30 * GIB });
    layout.partitions[0] = LayoutPartition { replicas: vec![1], adding: vec![1], removing: vec![0], ..tiered(0) };
    let limited = plan(&layout, &leave(&[0]));
    assert_eq!(limited.obstacles, [Obstacle::TooLittleSpace { partition: "t-2".into(), bytes: 10 * GIB }]);
}
