// SPDX-License-Identifier: Apache-2.0
//! Runs random writes, failed appends, failovers and cuts (a new leader's load drops the state above an offset), and
//! compares the coordinator with a model that stores one value for each offset.

use odradek_coordinator::AppendError;
use proptest::collection::vec;
use proptest::prelude::*;

use super::journal::Journal;
use crate::*;

/// Above all offsets that the test writes.
const OFFSETS: i64 = 250;

/// The state of an offset, as a range at offset 0.
fn at(state: &ShareState, offset: i64) -> StoredRange {
    match state.ranges.iter().find(|range| (range.first..=range.last).contains(&offset)) {
        Some(range) => StoredRange { first: 0, last: 0, ..*range },
        None if offset < state.end_offset => StoredRange::finished(0, 0),
        None => StoredRange::undelivered(0, 0),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]
    #[test]
    fn each_offset_has_its_last_write(steps in vec((0..20u8, 0..200i64, vec((0..3i64, 0..6i64, 0..5usize), 0..4)), 1..60)) {
        let (finished, new) = (StoredRange::finished(0, 0), StoredRange::undelivered(0, 0));
        let archiving = StoredRange { state: RangeState::Archiving, ..new };
        let values = [finished, new, archiving, StoredRange { delivery_count: 2, ..new }, StoredRange { not_before: 5, ..new }];
        let (mut journal, mut writer) = Journal::loaded(ShareStateSettings::default());
        let (mut model, mut start) = (vec![new; OFFSETS as usize], 0);
        for ((event, offset, parts), sequence) in steps.into_iter().zip(1..) {
            let (mut change, mut next) = (StateChange { start_offset: offset % sequence, ..StateChange::default() }, offset);
            for (gap, length, value) in parts {
                let (first, last) = (next + gap, next + gap + length);
                change.ranges.push(StoredRange { first, last, ..values[value] });
                model[first as usize..=last as usize].fill(values[value]);
                next = last + 1;
            }
            start = change.start_offset.max(start);
            model[..start as usize].fill(finished);
            let payer = Payer::new(["", "alice"][usize::from(event % 2)], ["", "a", "b"][usize::from(event % 3)]);
            change.payer = payer.clone();
            journal.send(Operation::Write { writer, sequence, change });
            journal.complete(match event {
                0 | 1 => Err(AppendError::TimedOut),
                2 | 3 => Err(AppendError::NotEnoughReplicas),
                _ => Ok(()),
            });
            journal.pass(500);
            if event == 4 {
                writer = journal.load(writer.leader_epoch + 1, offset).writer;
                model[offset as usize..].fill(new);
                start = start.min(offset);
            } else if event > 15 {
                journal.fail_over();
            }
            let state = journal.state();
            prop_assert_eq!(state.start_offset, start);
            prop_assert_eq!(state.reset(0).payer, payer);
            prop_assert_eq!(&(0..OFFSETS).map(|offset| at(&state, offset)).collect::<Vec<_>>(), &model);
        }
    }
}
