// SPDX-License-Identifier: Apache-2.0
//! The files `closed-logs` and `replica-ids`, with any damage. Reading them does not panic, and the first is either rejected or
//! still describes the same logs.

use arbitrary::{Result, Unstructured};
use odradek_log::{ClosedLog, decode_closed_logs, decode_replica_ids, encode_closed_logs, encode_replica_ids};
use odradek_model::TopicIdPartition;

use crate::edits::edit;

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let topic = "AAAAAAAAAAAAAAAAAAAAAQ".parse().expect("a valid id");
    let keys = [0, 7, 120].map(|partition| TopicIdPartition { topic, partition });
    let logs = keys.map(|key| ClosedLog { key, end_offset: 15, size_bytes: 270 });
    let mut bytes = encode_closed_logs(3, &logs).into_bytes();
    edit(input, &mut bytes)?;
    assert!(decode_closed_logs(3, &bytes).is_none_or(|decoded| decoded == logs), "a damaged list was accepted");

    let mut bytes = encode_replica_ids(&keys.into()).into_bytes();
    edit(input, &mut bytes)?;
    let ids = decode_replica_ids(&bytes);
    assert_eq!(decode_replica_ids(encode_replica_ids(&ids).as_bytes()), ids, "rewriting the file has changed it");
    Ok(())
}
