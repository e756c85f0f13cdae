// SPDX-License-Identifier: Apache-2.0
//! Random event sequences that build large state and then repeat small requests, with the checks of [`super::property`].

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng, TestRunner};

use super::property::{Event, GROUPS, event, run};
use crate::PlantedBug;

/// Each history copies some dozen megabytes.
const CASES: u32 = 60;

fn kilobytes() -> impl Strategy<Value = usize> {
    prop::sample::select(vec![0, 0, 30, 1_000])
}

/// Mostly the same group, so that the requests of a history find its state.
fn group(usual: u8) -> impl Strategy<Value = u8> {
    prop_oneof![4 => Just(usual), 1 => 0..GROUPS]
}

/// A request of a few bytes, apart from the name of its group.
fn small_request(usual: u8) -> impl Strategy<Value = Vec<Event>> {
    let restart = |group, instance| Event::Join { group, member: 0, instance, protocols: 0, old_client: false };
    let topic = 0;
    (group(usual), 2..4u8).prop_flat_map(move |(group, instance)| {
        prop::sample::select(vec![
            vec![restart(group, instance)],
            vec![restart(group, 2), restart(group, 3)],
            vec![Event::SyncOfLeader { group, kilobytes: 0 }],
            // The other static member misses the rebalance, and stays.
            vec![Event::JoinOfLeader { group }, Event::Pass { ms: 1 }, Event::SyncOfLeader { group, kilobytes: 0 }],
            vec![Event::DeleteGroup { group }],
            vec![Event::DeleteMany { group, topic, partitions: 1, repetitions: 500 }],
            vec![Event::DeleteMany { group, topic, partitions: 400, repetitions: 1 }],
            vec![Event::CommitMany { group, topic, first: 0, partitions: 1, repetitions: 200 }],
            vec![Event::CommitMany { group, topic, first: 0, partitions: 20, repetitions: 1 }],
            vec![Event::Fetch { group, stable: true }],
        ])
    })
}

/// Some events that belong together.
fn episode(usual: u8) -> impl Strategy<Value = Vec<Event>> {
    let members =
        (group(usual), kilobytes(), kilobytes(), any::<bool>()).prop_map(|(group, metadata, assigned, is_stable)| {
            let mut events =
                vec![Event::Form { group, kilobytes: metadata }, Event::SyncOfLeader { group, kilobytes: assigned }];
            events.extend(is_stable.then_some(Event::AnswerAll));
            events
        });
    let offsets = group(usual).prop_map(|group| {
        let commit = |first| Event::CommitMany { group, topic: 0, first, partitions: 200, repetitions: 1 };
        vec![commit(0), Event::AnswerAll, commit(200), Event::AnswerAll]
    });
    let repeated = (small_request(usual), prop::sample::select(vec![2, 40]), any::<bool>()).prop_map(
        |(mut events, times, is_committed)| {
            events.extend(is_committed.then_some(Event::AnswerAll));
            std::iter::repeat_n(events, times).flatten().collect()
        },
    );
    prop_oneof![
        3 => members,
        2 => offsets,
        8 => repeated,
        1 => Just(vec![Event::AnswerAll]),
        3 => prop::collection::vec(event(), 1..6),
    ]
}

/// The first failure of histories that the seed determines. They are not shrunk, which would take minutes.
fn first_failure(bug: Option<PlantedBug>, mut runner: TestRunner) -> Option<String> {
    let histories = (0..GROUPS).prop_flat_map(|usual| prop::collection::vec(episode(usual), 4..12));
    let outcome = runner.run(&histories, |episodes| {
        run(&episodes.concat(), bug);
        Ok(())
    });
    outcome.err().map(|error| error.to_string())
}

fn config() -> ProptestConfig {
    // `PROPTEST_CASES` raises the number above the default of proptest.
    let requested = ProptestConfig::default().cases;
    let cases = if requested > 256 { requested } else { CASES };
    ProptestConfig { cases, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() }
}

#[test]
fn costs_are_bounded_and_members_get_what_the_journal_has() {
    if let Some(failure) = first_failure(None, TestRunner::new(config())) {
        panic!("{failure}");
    }
}

#[test]
fn planted_bugs_are_found() {
    let runner = || TestRunner::new_with_rng(config(), TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    assert_eq!(first_failure(None, runner()), None, "without a bug these histories are clean");
    for (bug, findings) in [
        (PlantedBug::TombstoneForEachRepetition, &["more tombstones than values", "an append is too large"][..]),
        (PlantedBug::RecordForEachStaticJoin, &["too much is in flight", "several records in flight"]),
        (PlantedBug::RewritesUnlimited, &["small requests write too much"]),
        (PlantedBug::SecondAssignmentAppended, &["two assignments", "an assignment that the journal lacks"]),
    ] {
        let failure = first_failure(Some(bug), runner()).unwrap_or_else(|| panic!("{bug:?} is not found"));
        let reason = failure.lines().next().unwrap_or_default();
        assert!(findings.iter().any(|finding| reason.contains(finding)), "{bug:?}: {reason}");
    }
}
