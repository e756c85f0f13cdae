// SPDX-License-Identifier: Apache-2.0
//! Tests of the coordinator through its public interface: text scenarios (`testdata/*.txt`) and random event
//! sequences.
//!
//! A scenario has commands (`> …`), each followed by its output. `REWRITE=1 cargo test -p odradek-transactions` updates
//! the files: review the difference.

mod driver;
mod limits;
mod property;
mod script;

use odradek_coordinator::JournalValue;

use crate::metadata::TransactionMetadata;

/// Runs a scenario file and compares the output, or updates the file.
#[expect(clippy::disallowed_methods, reason = "a developer updates test data")]
fn scenario(name: &str, text: &str) {
    let outcome = script::run(text);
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
    ending_v1
    ending_v2
    fencing
    exhausted_epochs
    adding_partitions
    waiting
    markers
    timeouts
    expiring
    loading
    describing
    holding
}

/// A broker may have millions of ids that are not in use.
#[test]
fn a_transactional_id_is_small() {
    assert_eq!(size_of::<TransactionMetadata>(), 96);
    assert_eq!(size_of::<JournalValue<TransactionMetadata>>(), 128);
}
