// SPDX-License-Identifier: Apache-2.0
//! The port through which replicas use the bucket: to repair a log, to compare one with it, or before one is discarded.
use std::fmt::Debug;
use std::ops::Range;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use odradek_log::{LeaderEpochs, LogReader};
use odradek_metadata::Image;
use odradek_model::{BucketState, Offset, TopicIdPartition};

type ResponseFuture<'a, T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + 'a>>;

/// Timeout of one read, which takes a few requests to the store. Other repairs wait meanwhile.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

const NO_STORE: &str = "this broker has no tiered storage";

/// A log from which the records of unreadable objects can be uploaded again.
#[derive(Clone, Debug)]
pub struct LocalLog {
    /// Its records.
    pub reader: LogReader,
    /// Its leader epochs.
    pub epochs: LeaderEpochs,
    /// The log end to which the epochs belong.
    pub end: Offset,
}

/// Local records that are about to be deleted because they were uploaded.
#[derive(Clone, Debug)]
pub struct SecureRequest {
    /// Their partition.
    pub key: TopicIdPartition,
    /// Its committed state.
    pub state: Arc<BucketState>,
    /// Their offsets.
    pub offsets: Range<Offset>,
    /// Below this offset, the blocks of the objects have to be read too, and not only their footers.
    pub verify_end: Offset,
    /// The log with these records, if it is open.
    pub log: Option<LocalLog>,
}

/// Why a log has to be kept.
#[derive(Debug, thiserror::Error)]
pub enum SecureError {
    /// The store has not answered.
    #[error("cannot check whether the bucket contains the records of the local log: {0}")]
    Unavailable(String),
    /// An object is unreadable, and its records could not be uploaded again.
    #[error("the local log may have the last copy of records, because {0}")]
    LastCopy(String),
}

/// The bucket, as replicas see it.
pub trait RepairSource: Send + Sync + Debug {
    /// Reads about one mebibyte of whole batches, from the one that contains `offset` on.
    ///
    /// # Errors
    /// Fails if the store is unavailable, or if an object is missing or damaged.
    fn read(&self, key: TopicIdPartition, state: Arc<BucketState>, offset: Offset)
    -> ResponseFuture<'_, Bytes, String>;

    /// Checks the objects of the requested offsets between the log start and the tiered end, and uploads the records of
    /// unreadable ones again. Each request to the store has a deadline.
    ///
    /// # Errors
    /// Fails unless the log may be discarded.
    fn secure(&self, request: SecureRequest) -> ResponseFuture<'_, (), SecureError>;
}

/// The broker's source, if it has a store.
#[derive(Debug, Default)]
pub(crate) struct UploadedBatches(OnceLock<Arc<dyn RepairSource>>);

impl UploadedBatches {
    pub(crate) fn set_source(&self, source: Arc<dyn RepairSource>) {
        self.0.get_or_init(|| source);
    }

    /// See [`RepairSource::secure`].
    pub(crate) async fn secure(&self, request: SecureRequest) -> Result<(), SecureError> {
        self.0.get().ok_or_else(|| SecureError::Unavailable(NO_STORE.to_owned()))?.secure(request).await
    }

    /// Reads within the timeout. The result is empty if no live object contains `offset`. A backup does not count, since it
    /// may differ from the log.
    pub(crate) async fn read(&self, image: &Image, key: TopicIdPartition, offset: Offset) -> Result<Bytes, String> {
        let is_uploaded = |state: &&Arc<BucketState>| {
            state.objects.is_some_and(|objects| (objects.oldest.name.base..objects.head.name.end).contains(&offset))
        };
        let Some(state) = image.tiered(key).filter(is_uploaded).cloned() else { return Ok(Bytes::new()) };
        let source = self.0.get().ok_or_else(|| NO_STORE.to_owned())?;
        let read = tokio::time::timeout(READ_TIMEOUT, source.read(key, state, offset)).await;
        read.unwrap_or_else(|_| Err(format!("the store did not respond within {READ_TIMEOUT:?}")))
    }
}
