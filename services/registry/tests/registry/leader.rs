// SPDX-License-Identifier: Apache-2.0
//! What clients are told when the leader cannot write.

use odradek_registry::{Action, Command, Error, Leader, Producer, Store, Subject, WRITE_TIMEOUT_MS, WriteFailure};

fn submit(leader: &mut Leader) {
    leader.submit(0, Command::ClearMode { subject: Subject::default() }, 0);
}

fn errors(leader: &mut Leader, store: &Store, now_ms: u64) -> Vec<Error> {
    let actions = std::iter::from_fn(|| leader.poll(store, now_ms));
    actions.filter_map(|action| if let Action::Reply { result, .. } = action { result.err() } else { None }).collect()
}

#[test]
fn waiting_commands_are_bounded_and_time_out_with_the_reason() {
    let (mut leader, store) = (Leader::default(), Store::default());
    leader.elect();
    assert!(leader.poll(&store, 0).is_none(), "no request before the first command");
    (0..70).for_each(|_| submit(&mut leader));
    assert_eq!(errors(&mut leader, &store, 0).len(), 6);
    leader.on_producer(Err(WriteFailure::Unknown("not authorized".to_owned())), 0);
    assert_eq!(errors(&mut leader, &store, WRITE_TIMEOUT_MS - 1), []);
    assert_eq!(leader.wake_at_ms(), Some(WRITE_TIMEOUT_MS));
    let messages: Vec<_> =
        errors(&mut leader, &store, WRITE_TIMEOUT_MS).into_iter().map(|error| error.message).collect();
    assert_eq!(messages, ["The write timed out: not authorized"; 64]);
}

#[test]
fn only_a_command_that_was_never_sent_is_told_that_there_is_no_leader() {
    for (outcome, expected) in [
        (Err(WriteFailure::Fenced), &[50001, 50004][..]),
        (Err(WriteFailure::Unknown(String::new())), &[50001]),
        (Err(WriteFailure::TooLarge), &[42209]),
        // Another program has written offset 1.
        (Ok(2), &[50001]),
    ] {
        let (mut leader, mut store) = (Leader::default(), Store::default());
        leader.elect();
        (0..2).for_each(|_| submit(&mut leader));
        assert!(matches!(leader.poll(&store, 0), Some(Action::InitProducerId { current: None })));
        leader.on_producer(Ok(Producer { id: 1, epoch: 0 }), 0);
        assert!(matches!(leader.poll(&store, 0), Some(Action::Append { sequence: 0, .. })));
        leader.on_append(Ok(0), 0);
        store.advance_to(1);
        assert!(matches!(leader.poll(&store, 0), Some(Action::Append { sequence: 1, .. })));
        leader.on_append(outcome, 0);
        assert_eq!(
            errors(&mut leader, &store, 0).iter().map(|error| error.code.number()).collect::<Vec<_>>(),
            expected
        );
    }
}
