// SPDX-License-Identifier: Apache-2.0
//! Tests with records that other or newer programs have written: unknown types are ignored, and unknown versions are
//! rejected.

use odradek_coordinator::CoordinatorMachine;
use odradek_model::MonotonicTime;

use crate::GroupSettings;
use crate::coordinator::GroupCoordinator;
use crate::records::{RecordError, offset_key};

#[test]
fn records_of_unknown_types_are_ignored() {
    let mut coordinator = GroupCoordinator::new(GroupSettings::default());
    // A key of type 4 (the topics of a consumer group before Kafka 4.1) and one of an unassigned type.
    for key in [&[0, 4, 0, 1, b'g'][..], &[0x12, 0x34, 9]] {
        coordinator.replay(None, key, Some(b"value")).expect("ignored");
        coordinator.replay(None, key, None).expect("ignored");
    }
    coordinator.loaded(MonotonicTime(0), 0);
    assert_eq!(coordinator.committed_records(), []);
}

#[test]
fn a_value_of_a_newer_version_is_refused() {
    let mut coordinator = GroupCoordinator::new(GroupSettings::default());
    let refused = coordinator.replay(None, &offset_key("g", "t", 0), Some(&[0, 9, 1, 2, 3]));
    assert!(matches!(refused, Err(RecordError::Version { version: 9, .. })), "{refused:?}");
}
