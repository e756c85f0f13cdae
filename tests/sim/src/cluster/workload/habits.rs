// SPDX-License-Identifier: Apache-2.0
//! The behaviour of a transactional producer, which depends on the profile of the run. Probabilities are given per
//! mille.

use crate::cluster::message::Request;
use crate::cluster::profile::{Emphasis, Profile};
use crate::network::Endpoint;

#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Habits {
    /// Chance that an instance has the protocol of KIP-98.
    pub(super) first_protocol: u64,
    /// Chance that it aborts without waiting for its last batches, each time it looks for them.
    pub(super) aborts_with_batches: u64,
    /// Chance that an abort follows an AddPartitionsToTxn on its connection, as with librdkafka, if that is refused.
    pub(super) aborts_behind_adds: u64,
    /// Whether an instance with the protocol of KIP-98 behaves like librdkafka in an impatient application: it often aborts
    /// instead of retrying, keeps its epoch, and gives the sequence numbers of the dropped batches to the next ones.
    pub(super) reuses_sequences: bool,
    /// Chance of a pause before a batch, which may exceed the timeout.
    pub(super) pauses: u64,
    /// Whether it looks for its coordinator all the time. Then it alternates between a replaced one and the successor.
    pub(super) always_looks_up: bool,
    /// The only partition of the topic to which it writes.
    pub(super) partition: Option<i32>,
}

impl Default for Habits {
    fn default() -> Self {
        Self {
            first_protocol: 500,
            aborts_with_batches: 15,
            aborts_behind_adds: 30,
            reuses_sequences: false,
            pauses: 15,
            always_looks_up: false,
            partition: None,
        }
    }
}

impl Habits {
    pub(in crate::cluster) fn of(profile: &Profile, client: usize) -> Self {
        let usual = Self::default();
        match profile.emphasis {
            // Only with the first protocol can a replaced coordinator take one transaction for another.
            Emphasis::Coordinators => Self { first_protocol: 800, aborts_with_batches: 100, pauses: 3, ..usual },
            // A stall must leave some producers alone.
            Emphasis::Faultless if profile.stalls => Self {
                aborts_with_batches: 60,
                aborts_behind_adds: 200,
                pauses: 0,
                partition: Some(client as i32 % 4),
                ..usual
            },
            // A new coordinator does not know of a refused AddPartitionsToTxn (transactions.md).
            Emphasis::Faultless => Self { aborts_behind_adds: 0, pauses: 0, always_looks_up: true, ..usual },
            _ => Self { reuses_sequences: is_librdkafka(client), ..usual },
        }
    }
}

/// The name and the version of the sender's software, if the request is a Produce request. Every producer has a name, because it
/// has several batches in flight, and so needs the retries that only named clients get.
pub(in crate::cluster) fn producer_software(
    profile: &Profile,
    from: Endpoint,
    request: &Request,
) -> Option<(&'static str, &'static str)> {
    let names_librdkafka =
        profile.names_librdkafka && matches!(from, Endpoint::Client(client) if is_librdkafka(client));
    let software = if names_librdkafka { ("librdkafka", "2") } else { ("simulation", "1") };
    matches!(request, Request::Produce { .. }).then_some(software)
}

const fn is_librdkafka(client: usize) -> bool {
    client.is_multiple_of(2)
}
