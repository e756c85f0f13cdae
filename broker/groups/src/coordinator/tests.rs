// SPDX-License-Identifier: Apache-2.0
//! Tests of the coordinator through its public interface: text scenarios (`testdata/*.txt`) and random event
//! sequences.
//!
//! A scenario has commands (`> …`), each followed by its output. `REWRITE=1 cargo test -p odradek-groups` updates the
//! files: review the difference.

mod checker;
mod consumer_script;
mod journal;
mod large_state;
mod limits;
mod mirrors;
mod property;
mod restore;
mod script;
mod share_groups;
mod streams_script;
mod unknown_records;

use crate::PlantedBug;

/// Runs a scenario file and compares the output, or updates the file.
#[expect(clippy::disallowed_methods, reason = "a developer updates test data")]
fn scenario(name: &str, text: &str) {
    let outcome = script::run(text, None);
    if std::env::var_os("REWRITE").is_some() {
        std::fs::write(format!("testdata/{name}.txt"), &outcome).expect("the scenario can be written");
        return;
    }
    for (line, (expected, found)) in text.lines().zip(outcome.lines()).enumerate() {
        assert_eq!(expected, found, "{name}.txt line {}", line + 1);
    }
    assert_eq!(text, outcome, "{name}.txt has missing or additional lines");
}

macro_rules! scenarios {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                scenario(stringify!($name), include_str!(concat!("../../testdata/", stringify!($name), ".txt")));
            }
        )*
    };
}

scenarios! {
    joining
    rebalancing
    static_members
    leaving
    committing
    expiring
    refused_appends
    restarting
    deleted_topics
    deleting
    describing
    loading
    clock_steps
    transactions
    open_transactions
    one_record_at_a_time
    stalled_journal
    consumer_rebalancing
    consumer_static_members
    consumer_regexes
    consumer_unmatched_regex
    consumer_journal
    consumer_migration
    streams_tasks
    streams_topics
}

#[test]
fn offsets_that_are_visible_before_their_transaction_ends_are_found() {
    let text = include_str!("../../testdata/transactions.txt");
    assert_ne!(script::run(text, Some(PlantedBug::TransactionalOffsetsVisibleAtOnce)), text);
}
