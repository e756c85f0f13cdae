// SPDX-License-Identifier: Apache-2.0
//! Reads the headers that a broker adds only to some dead letters (docs/protocol/share-state.md).

use odradek_client::ConsumedRecord;

/// The value of such a header. The job's own headers can have the same names, but they precede the broker's header with
/// the name of the group.
fn mark<'a>(letter: &ConsumedRecord<'a>, name: &[u8]) -> Option<&'a [u8]> {
    let last = letter.headers.iter().filter(|one| one.key == name || one.key == b"__dlq.errors.group").last();
    last.filter(|one| one.key == name)?.value
}

/// The key of a letter's job. The broker generates a key for the letter if the dead letter topic is compacted.
pub(crate) fn key_of_job<'a>(letter: &ConsumedRecord<'a>) -> Option<&'a [u8]> {
    letter.key.filter(|_| mark(letter, b"__dlq.errors.key.generated").is_none())
}
