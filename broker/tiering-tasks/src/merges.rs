// SPDX-License-Identifier: Apache-2.0
//! Reads the small objects at the end of a chain, and merges them into the next upload.
//!
//! The inputs come from the bucket rather than from the log, which may have deleted or compacted their records. Whatever goes
//! wrong, the new records are uploaded without the objects that could not be merged.
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{ObjectEntry, TopicIdPartition};
use odradek_objects::with_silence_timeout;
use odradek_tiering::Footer;
use odradek_tiering::keys::object_key;
use odradek_tiering::merge::{MergeInput, merge_objects};

use crate::bucket::{Bucket, RemoteError};
use crate::chain;
use crate::parallel::in_parallel;

/// How long the reads of the inputs may transfer nothing. It is well below the 75 s that a stage of a flush lasts.
///
/// The inputs contain at most a mebibyte of records. With a fixed deadline, each merge on a slow link would download a part of them
/// in vain, and the next upload would try the same again.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The memory that a merge of these inputs takes: their responses, and their batches in the result.
pub(crate) fn memory_bytes(inputs: &[ObjectEntry]) -> usize {
    inputs.iter().map(|entry| (MergeInput::range(entry).end + entry.record_bytes) as usize).sum()
}

/// Returns an object that also contains the newest `inputs`, or else the `built` object, which continues them.
pub(crate) async fn merge_into(
    bucket: &Bucket,
    key: TopicIdPartition,
    inputs: Vec<ObjectEntry>,
    built: (Bytes, Footer),
    block_bytes: usize,
) -> (Bytes, Footer) {
    if inputs.is_empty() {
        return built;
    }
    let reads = in_parallel(inputs.len(), |index| read_input(bucket, key, &inputs[index]));
    let Some(Ok(responses)) = with_silence_timeout(READ_TIMEOUT, reads).await else { return built };
    let prefix = bucket.full_key("");
    let merge = move || {
        let (mut decoded, mut unreadable) = (Vec::new(), None);
        for (entry, response) in inputs.iter().zip(responses).rev() {
            let damaged = |reason| RemoteError::Damaged { key: prefix.clone() + &object_key(key, &entry.name), reason };
            match response
                .and_then(|bytes| MergeInput::decode(key, entry, &bytes).map_err(|error| damaged(error.to_string())))
            {
                Ok(Some(input)) => decoded.push(input),
                outcome => {
                    unreadable = outcome.err().map(|error| (entry.name, error));
                    break;
                }
            }
        }
        decoded.reverse();
        let merged = merge_objects(key, &decoded, (&built.0, &built.1), block_bytes).unwrap_or_else(|error| {
            tracing::debug!(?key, %error, "cannot merge small objects; uploading only the new records");
            None
        });
        (merged.unwrap_or(built), unreadable)
    };
    let (object, unreadable) = bucket.compute(merge).await;
    if let Some((name, error)) = unreadable
        && let Ok(Ok(false)) = tokio::time::timeout(READ_TIMEOUT, chain::is_given_up(bucket, key, &name)).await
    {
        bucket.report_unreadable(&error);
    }
    object
}

/// The outer error is an unavailable store, which ends the merge. The inner one only excludes this input and the older ones.
async fn read_input(
    bucket: &Bucket,
    key: TopicIdPartition,
    entry: &ObjectEntry,
) -> Result<Result<Bytes, RemoteError>, RemoteError> {
    match bucket.get(&object_key(key, &entry.name), MergeInput::range(entry)).await {
        Err(error @ RemoteError::Unavailable(_)) => Err(error),
        response => Ok(response),
    }
}
