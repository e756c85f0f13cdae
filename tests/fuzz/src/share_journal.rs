// SPDX-License-Identifier: Apache-2.0
//! The records of a share partition in `__share_group_state`, with any damage, with gaps, and in any order. Each is applied
//! or is an error. A coordinator that has loaded them has ranges in order and serves all operations. The next coordinator
//! loads the state that the first one has ended with.

use std::collections::VecDeque;
use std::sync::LazyLock;

use arbitrary::{Result, Unstructured};
use odradek_coordinator::{CoordinatorMachine as _, Effect, JournalRecord, RequestToken};
use odradek_model::{MonotonicTime, TopicId, TopicIdPartition};
use odradek_share_state::{
    EpochOffset, LogEpochs, Operation, Outcome, RangeState, ShareCoordinator, ShareKey, ShareStateSettings,
    StateChange, StateError, StateResult, StoredRange,
};
use uuid::Uuid;

use crate::edits::edit_journal;

const NOW: MonotonicTime = MonotonicTime(0);

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    static VALID: LazyLock<Vec<JournalRecord>> = LazyLock::new(|| {
        let mut driver = Driver::load(Vec::new());
        driver.serve(1);
        driver.serve(2);
        driver.send(Operation::Delete { state_epoch: 2 }).expect("the state has this epoch");
        for kind in [0, 1] {
            assert!(driver.journal.iter().any(|record| record.key.starts_with(&[0, kind])), "no record of type {kind}");
        }
        driver.journal
    });
    let mut records = VALID[..=input.choose_index(VALID.len())?].to_vec();
    let epoch = input.int_in_range(1..=3)?;
    edit_journal(input, &mut records)?;
    let mut first = Driver::load(records);
    first.serve(epoch);
    let next = Driver::load(first.journal.clone());
    assert_eq!(next.journal, first.journal, "a coordinator reads what it has written");
    assert!(first.coordinator.states().eq(next.coordinator.states()), "the journal has another state");
    Ok(())
}

/// Commits each append at once.
struct Driver {
    coordinator: ShareCoordinator,
    journal: Vec<JournalRecord>,
}

impl Driver {
    /// Leaves out the malformed records.
    fn load(mut journal: Vec<JournalRecord>) -> Self {
        let mut coordinator = ShareCoordinator::new(ShareStateSettings::default());
        journal.retain(|record| coordinator.replay(None, &record.key, record.value.as_deref()).is_ok());
        coordinator.loaded(NOW, 0);
        for (_, state) in coordinator.states() {
            let mut next = state.start_offset;
            for range in &state.ranges {
                assert!(next <= range.first && range.first <= range.last, "{state:?}");
                next = range.last + 1;
            }
            assert!((0..=state.end_offset).contains(&next), "{state:?}");
        }
        Self { coordinator, journal }
    }

    /// Initialises, loads and writes with this state epoch and leader epoch. Damaged state may fence each step.
    fn serve(&mut self, epoch: i32) {
        let _ = self.send(Operation::Read);
        let _ = self.send(Operation::Initialize {
            state_epoch: epoch,
            start: EpochOffset::EARLIEST,
            log: LogEpochs::default(),
        });
        let ends =
            [(epoch - 1, 20), (epoch, i64::MAX)].map(|(leader_epoch, offset)| EpochOffset { leader_epoch, offset });
        let log = LogEpochs { start: 0, ends: ends.into() };
        let mut loaded = self.send(Operation::Load { leader_epoch: epoch, epoch_end: None, log: log.clone() });
        if let Err(StateError::EpochEndNeeded { leader_epoch }) = loaded {
            let epoch_end = Some(EpochOffset { leader_epoch, offset: 20 });
            loaded = self.send(Operation::Load { leader_epoch: epoch, epoch_end, log });
        }
        let Ok(Outcome::Loaded(loaded)) = loaded else { return };
        for sequence in 1..=8 {
            let state = [RangeState::Available, RangeState::Archiving, RangeState::Finished][sequence as usize % 3];
            let first = sequence * 4;
            let ranges =
                vec![StoredRange { first, last: first + 1, state, delivery_count: 1, not_before: sequence % 2 }];
            let change = StateChange {
                start_offset: sequence,
                ranges,
                largest_timestamp: sequence,
                dead: sequence,
                removed: sequence,
                ..StateChange::default()
            };
            let _ = self.send(Operation::Write { writer: loaded.writer, sequence, change });
        }
    }

    fn send(&mut self, operation: Operation) -> StateResult {
        let partition = TopicIdPartition { topic: TopicId(Uuid::from_u128(7)), partition: 0 };
        let request = (ShareKey { group: "g".into(), partition }, operation);
        let mut effects = VecDeque::from(self.coordinator.handle(RequestToken(0), request, NOW, 0));
        loop {
            match effects.pop_front().expect("each operation is answered") {
                Effect::Append { token, records, .. } => {
                    self.journal.extend(records);
                    effects.extend(self.coordinator.appended(token, Ok(()), NOW, 0));
                }
                Effect::Reply { response, .. } => return response,
                Effect::AppendMarker { .. } => unreachable!("the journal has no transactions"),
            }
        }
    }
}
