// SPDX-License-Identifier: Apache-2.0
//! Attacks that create state until a limit rejects even the smallest item, and then keep asking for more.

use super::large_state::STEP_TIMEOUT;
use super::{COUNTERS, Counters, Start, logged_in};
use crate::accounts::Account;
use crate::connection::Connection;
use crate::stored_state::{MAX_SIZE, STATE_TOPIC, StoredState};
use anyhow::ensure;
use odradek_wire::requests::create_topic;
use std::net::Ipv4Addr;

/// Several times the number of items that reach any of the limits.
const MAX_ITEMS: i64 = 20_000;

/// See [`super::Attack::StoredState`].
pub(super) fn build_and_repeat(sources: Vec<Ipv4Addr>, state: StoredState) -> Start {
    Box::new(move |endpoints, has_effect| {
        let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, Account::Member, STEP_TIMEOUT)?;
        let response = connection.call(&create_topic(STATE_TOPIC, Some(MAX_SIZE), Some(1), [], 60_000), 7)?;
        ensure!(response.topics.iter().all(|topic| topic.error_code == 0), "{response:?}");
        let mut number = 0;
        for size in [MAX_SIZE, 1] {
            while state.add(&mut connection, STATE_TOPIC, number, size)? {
                number += 1;
                ensure!(number < MAX_ITEMS, "{state:?} has no limit");
            }
            number += 1;
        }
        let start = logged_in::connect_repeatedly(sources, Account::Member, 1, move |_, stream| {
            let mut connection = Connection::plain(stream);
            for number in MAX_ITEMS..i64::from(i32::MAX) {
                state.add(&mut connection, STATE_TOPIC, number, 1)?;
                Counters::add(&COUNTERS.requests, 1);
                Counters::add(&COUNTERS.responses, 1);
            }
            Ok(())
        });
        start(endpoints, has_effect)
    })
}
