// SPDX-License-Identifier: Apache-2.0
//! Connects a simulated broker to the bucket, and shows each of its requests to the checkers and to the trace.

mod limits;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_model::{ObjectName, TopicIdPartition};
use odradek_objects::{MemoryStore, ObjectInfo, ObjectStore, Operation, Page, StoreErrorKind, StoreFuture, StoreUrl};
use odradek_platform::simulation;
use odradek_tiering::keys::{ParsedKey, parse_key};

use self::limits::{Limits, transfer};
pub(super) use self::limits::{Link, REFUSAL_MESSAGE, Refusal};

/// A step of a request. A write or a deletion may take effect at any time after it was sent.
#[derive(Debug)]
pub(super) enum StoreEvent {
    PutSent(String, Bytes),
    DeleteSent(Vec<String>),
    /// A read of all of an object, which is how a broker asks for the footer of a small one.
    FooterReadSent(String),
    /// The broker says that it has read this object in order to delete its own copy, and not for a consumer or a merge.
    Confirmed(String),
    /// A request that its broker has given up gets no response.
    Responded {
        operation: Operation,
        key: String,
        error: Option<StoreErrorKind>,
    },
}

impl fmt::Display for StoreEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PutSent(key, content) => write!(f, "sends put of {}, {} bytes", describe_key(key), content.len()),
            Self::FooterReadSent(key) => write!(f, "asks for the footer of {}", describe_key(key)),
            Self::Confirmed(key) => write!(f, "confirms {}", describe_key(key)),
            Self::DeleteSent(keys) => {
                let keys: Vec<_> = keys.iter().map(|key| describe_key(key)).collect();
                write!(f, "sends delete of {}", keys.join("; "))
            }
            Self::Responded { operation, key, error } => {
                write!(f, "{} of {} ", operation.name(), describe_key(key))?;
                match error {
                    Some(error) => write!(f, "fails: {error:?}"),
                    None => f.write_str("succeeds"),
                }
            }
        }
    }
}

/// Parses a key that begins with the cluster id.
pub(super) fn parse_full_key(key: &str) -> ParsedKey {
    key.split_once('/').map_or(ParsedKey::Unknown, |(_, rest)| parse_key(rest))
}

/// The beginning of the topic id, and the index. Whole ids would make the trace hard to read.
pub(super) fn describe_partition(key: TopicIdPartition) -> String {
    format!("{:08x}/{}", key.topic.0.as_u128() >> 96, key.partition)
}

pub(super) fn describe_object(name: &ObjectName) -> String {
    let ObjectName { generation, base, end, leader_epoch, id, previous } = *name;
    let (id, previous) = (id as u16, previous as u16);
    format!("{base}..{end} (generation {generation}, epoch {leader_epoch}, id {id:04x} after {previous:04x})")
}

pub(super) fn describe_key(key: &str) -> String {
    match parse_full_key(key) {
        ParsedKey::Object(key, name) => format!("{} {}", describe_partition(key), describe_object(&name)),
        ParsedKey::Substitute(key, name) => {
            format!("{} substitute {}..{} ({:08x})", describe_partition(key), name.base, name.end, name.id as u32)
        }
        ParsedKey::Snapshot(name) => format!("snapshot {}", name.number),
        ParsedKey::Probe | ParsedKey::Unknown => key.to_owned(),
    }
}

/// One machine's access to the bucket. Reads have a handle of their own, so that they can fail while listings and deletions
/// work, as they do if the credentials lack a permission.
#[derive(Clone, Debug)]
pub(super) struct StoreClient {
    pub(super) reads: MemoryStore,
    pub(super) others: MemoryStore,
    pub(super) limits: Arc<Limits>,
}

impl StoreClient {
    pub(super) fn new(bucket: &MemoryStore) -> Self {
        Self { reads: bucket.client(), others: bucket.client(), limits: Arc::default() }
    }

    pub(super) fn set_outage(&self, outage: Option<StoreErrorKind>) {
        self.reads.set_client_outage(outage);
        self.others.set_client_outage(outage);
    }

    /// Makes the link fast, and ends the refusal.
    pub(super) fn lift_limits(&self) {
        self.limits.uplink.lock().bytes_per_second = None;
        self.limits.downlink.lock().bytes_per_second = None;
        *self.limits.refusal.lock() = None;
    }

    fn unless_refused<'a, T: Send + 'a>(
        &'a self,
        operation: Operation,
        key: &'a str,
        request: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            self.limits.admit(operation, key, 0).await?;
            request.await
        })
    }

    fn download<'a>(
        &'a self,
        key: &'a str,
        sent: Option<StoreEvent>,
        request: StoreFuture<'a, Bytes>,
    ) -> StoreFuture<'a, Bytes> {
        let limited = async move {
            let content = self.unless_refused(Operation::Get, key, request).await?;
            transfer(&self.limits.downlink, content.len()).await;
            Ok(content)
        };
        observed(sent, Operation::Get, key, Box::pin(limited))
    }
}

fn report(event: StoreEvent) {
    simulation::current().expect("only tasks of the simulation call the store").observe(Box::new(event));
}

fn observed<'a, T: Send + 'a>(
    sent: Option<StoreEvent>,
    operation: Operation,
    key: &'a str,
    request: StoreFuture<'a, T>,
) -> StoreFuture<'a, T> {
    Box::pin(async move {
        if let Some(sent) = sent {
            report(sent);
        }
        let result = request.await;
        let error = result.as_ref().err().map(|error| error.kind);
        report(StoreEvent::Responded { operation, key: key.to_owned(), error });
        result
    })
}

impl ObjectStore for StoreClient {
    fn put<'a>(&'a self, key: &'a str, chunks: Vec<Bytes>) -> StoreFuture<'a, ()> {
        let content = Bytes::from(chunks.concat());
        let sent = StoreEvent::PutSent(key.to_owned(), content.clone());
        let limited = async move {
            // The checkers count the delay of a late write from the end of its transfer.
            if transfer(&self.limits.uplink, content.len()).await {
                report(StoreEvent::PutSent(key.to_owned(), content.clone()));
            }
            self.limits.admit(Operation::Put, key, content.len()).await?;
            self.others.put(key, chunks).await
        };
        observed(Some(sent), Operation::Put, key, Box::pin(limited))
    }

    fn create<'a>(&'a self, key: &'a str, _content: Bytes) -> StoreFuture<'a, bool> {
        panic!("a broker must not depend on conditional writes, which some stores lack, but it creates {key}")
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        let is_whole = self.reads.object(key).is_some_and(|content| range == (0..content.len() as u64));
        let sent = is_whole.then(|| StoreEvent::FooterReadSent(key.to_owned()));
        self.download(key, sent, self.reads.get_range(key, range))
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.download(key, None, self.reads.get(key, max_bytes))
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<ObjectInfo>> {
        let request = self.others.list(prefix, start_after, max_items);
        observed(None, Operation::List, prefix, self.unless_refused(Operation::List, prefix, request))
    }

    fn list_prefixes<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<String>> {
        observed(None, Operation::List, prefix, self.others.list_prefixes(prefix, start_after, max_items))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        let (sent, first) = (StoreEvent::DeleteSent(keys.to_vec()), keys.first().map_or("", String::as_str));
        // Like S3, the store deletes the keys that it does not refuse.
        let limited = async move {
            let (refused, allowed): (Vec<String>, Vec<String>) =
                keys.iter().cloned().partition(|key| self.limits.refuses(Operation::Delete, key, 0));
            self.others.delete(&allowed).await?;
            match refused.first() {
                Some(key) => self.limits.admit(Operation::Delete, key, 0).await,
                None => Ok(()),
            }
        };
        observed(Some(sent), Operation::Delete, first, Box::pin(limited))
    }

    fn copy<'a>(&'a self, source: &'a StoreUrl, from: &'a str, to: &'a str) -> StoreFuture<'a, ()> {
        let sent = self.others.object(from).map(|content| StoreEvent::PutSent(to.to_owned(), content));
        observed(
            sent,
            Operation::Copy,
            to,
            self.unless_refused(Operation::Copy, to, self.others.copy(source, from, to)),
        )
    }
}
