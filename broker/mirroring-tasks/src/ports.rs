// SPDX-License-Identifier: Apache-2.0
//! The ports through which mirrors reach their sources, and the parts of this broker that lie above this crate.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{LeaderEpoch, MirrorSource, Offset};
use odradek_records::BatchHeader;
use odradek_replication_tasks::Replica;
use odradek_security::source_credentials::SourceCredentials;
use odradek_wire::ApiKey;
use odradek_wire::private::{CopyOffsetsRequest, CopyOffsetsResponse};

/// The result of a call through a port.
pub type PortFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Takes the size of a response, and waits until there is memory for it.
pub type Admission<'a> = Box<dyn FnOnce(usize) -> PortFuture<'a, ()> + Send + 'a>;

/// Why a connection to the source has failed. The text names the cause, and must not contain a credential.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SourceError {
    /// The broker cannot be reached, the connection has broken, or the response was late or too large.
    Unavailable(String),
    /// The TLS handshake or the login has failed.
    Authentication(String),
}

/// Opens connections to the brokers of other clusters.
pub trait SourceNetwork: Send + Sync + fmt::Debug {
    /// Connects to `HOST:PORT`, logs in as `source` specifies, and requests the API versions. The caller limits the time.
    fn connect<'a>(
        &'a self,
        address: &'a str,
        source: &'a MirrorSource,
        credentials: &'a SourceCredentials,
    ) -> PortFuture<'a, Result<Box<dyn SourceConnection>, SourceError>>;
}

/// A connection to one broker of a source. It carries frames, so that the simulation runs all routing and decoding.
pub trait SourceConnection: Send {
    /// The highest version of an API that both sides support.
    fn version(&self, key: ApiKey) -> Option<i16>;

    /// Whether another request may be sent: the broker has not closed the connection, and its login has not expired.
    fn is_open(&mut self) -> bool;

    /// Sends the frame of a request and returns the frame of its response, both without their sizes. The response may have at
    /// most `max_bytes`, and is read only after `admit` has ended. The timeout begins again then, and while a large response keeps
    /// arriving. After an error or a cancellation, the connection must not be used again.
    fn exchange<'a>(
        &'a mut self,
        request: Bytes,
        max_bytes: usize,
        timeout: Duration,
        admit: Admission<'a>,
    ) -> PortFuture<'a, Result<Bytes, SourceError>>;
}

/// The operations on a leader's log that may need tiered storage. Each of them ends within a minute, and each error is a
/// sentence for the mirror's status.
pub trait MirroredLogs: Send + Sync + fmt::Debug {
    /// The header of the log's last batch that begins below `end`, apart from the empty batches without a producer that fill gaps.
    /// `None` means that the log certainly has no such batch at or above its log start. Fails if the replica does not lead in this
    /// epoch, or if the batch is damaged or cannot be read from the bucket yet.
    fn last_batch<'a>(
        &'a self,
        replica: &'a Arc<Replica>,
        leader_epoch: LeaderEpoch,
        end: Offset,
    ) -> PortFuture<'a, Result<Option<BatchHeader>, String>>;

    /// Raises the log start to `offset`, as DeleteRecords does, but whatever the cleanup policy is. It succeeds once all live
    /// replicas have deleted the records. Fails if the replica does not lead a mirror in this epoch.
    fn delete_below<'a>(
        &'a self,
        replica: &'a Arc<Replica>,
        leader_epoch: LeaderEpoch,
        offset: Offset,
    ) -> PortFuture<'a, Result<(), String>>;
}

/// The group coordinators of the whole cluster.
pub trait MirroredGroups: Send + Sync + fmt::Debug {
    /// Gives each group's offsets to its coordinator, and creates the coordinators' topics if they are missing. It ends within a
    /// minute, with one result for each group.
    fn copy(&self, request: CopyOffsetsRequest) -> PortFuture<'_, CopyOffsetsResponse>;
}
