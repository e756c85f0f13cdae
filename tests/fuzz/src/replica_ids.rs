// SPDX-License-Identifier: Apache-2.0
//! The file `replica-ids`, with any damage. Reading it does not panic, and rewriting it keeps the replicas that were read.

use arbitrary::{Result, Unstructured};
use odradek_log::{decode_replica_ids, encode_replica_ids};
use odradek_model::TopicIdPartition;

use crate::edits::edit;

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let topic = "AAAAAAAAAAAAAAAAAAAAAQ".parse().expect("a valid id");
    let keys = [0, 7, 120].map(|partition| TopicIdPartition { topic, partition });
    let mut bytes = encode_replica_ids(&keys.into()).into_bytes();
    edit(input, &mut bytes)?;
    let ids = decode_replica_ids(&bytes);
    assert_eq!(decode_replica_ids(encode_replica_ids(&ids).as_bytes()), ids, "rewriting the file has changed it");
    Ok(())
}
