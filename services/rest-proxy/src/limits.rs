// SPDX-License-Identifier: Apache-2.0
//! The limits of the proxy, and the check that their sum fits its memory. An account has an allowance of each limit.
use std::time::Duration;

use odradek_client::RecordMemory;
use odradek_service::{Limit, MAX_HEAD, Size, TLS_BUFFER_BYTES};

/// The name in messages.
pub(crate) const SERVICE: &str = "REST proxy";

/// The memory that a replica needs if all limits are reached at once. The operator gives it to each pod as its limit.
pub const MEMORY_BYTES: usize = 1 << 30;
/// Connections of callers: all streams and polls, and 512 for writing.
pub(crate) const MAX_CONNECTIONS: usize = Budget::Streams.total() + Budget::Polls.total() + 512;
/// Size of a request: several records of Kafka's default maximum of 1 MiB, in Base64.
pub(crate) const MAX_BODY_BYTES: usize = 8 << 20;
/// Size of a response: the largest record that a request can write, in Base64, with space to spare.
pub(crate) const MAX_RESPONSE_BYTES: usize = 2 * MAX_BODY_BYTES;
/// Size of the records of a batch that can be read: 1 MiB that was compressed 16 times.
pub(crate) const MAX_BATCH_BYTES: usize = 16 << 20;
/// Each connection can hold a response of this size without a permit. So an error can always be sent.
pub(crate) const SMALL_RESPONSE_BYTES: usize = 8 << 10;
/// How long a request waits for a permit: a third of the 30 s after which clients give up.
pub(crate) const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The buffers of a connection, and its task.
const CONNECTION_BYTES: usize = MAX_HEAD + TLS_BUFFER_BYTES + SMALL_RESPONSE_BYTES + (4 << 10);
/// An estimate for a client: the state of TLS for three brokers, metadata, and its instance, queue or stream.
const CLIENT_BYTES: usize = 64 << 10;
/// What one of [`Budget::Computations`] may allocate.
const COMPUTATION_BYTES: usize = 32 << 20;
/// The caches of schemas, and their lookups.
pub(crate) const SCHEMA_BYTES: usize = 40 << 20;
/// The stored consumer instances of all replicas.
pub(crate) const INSTANCE_TABLE_BYTES: usize = 32 << 20;
/// An estimate for the program, its stacks, the sessions, and what the allocator keeps.
const PROCESS_BYTES: usize = 48 << 20;

const _: () = assert!(
    PROCESS_BYTES
        + MAX_CONNECTIONS * CONNECTION_BYTES
        + Budget::Bodies.total()
        + Budget::Records.total()
        + Budget::Fetched.total()
        + Budget::Responses.total()
        + Budget::Clients.total() * CLIENT_BYTES
        + Budget::Computations.total() * COMPUTATION_BYTES
        + RecordMemory::total_bytes(MAX_BATCH_BYTES)
        + SCHEMA_BYTES
        + INSTANCE_TABLE_BYTES
        <= MEMORY_BYTES
);
const _: () = assert!(MAX_RESPONSE_BYTES <= Budget::Responses.total() / 2);
const _: () = assert!(MAX_BODY_BYTES + MAX_RESPONSE_BYTES <= Budget::Bodies.total() / 2);

/// What is limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Budget {
    /// Bytes of requests, and of the responses of other replicas.
    Bodies,
    /// Bytes of converted records that wait for the producer.
    Records,
    /// Bytes of records that were read and are not converted yet.
    Fetched,
    /// Bytes that wait until the caller reads them.
    Responses,
    /// Event streams, and streams of v3.
    Streams,
    /// Requests that wait for records.
    Polls,
    /// Consumer instances.
    Instances,
    /// Sessions of share groups.
    Queues,
    /// Clients outside of the pools of the sessions.
    Clients,
    /// Jobs on blocking threads.
    Computations,
}

impl Budget {
    /// In the order of their declaration.
    pub(crate) const ALL: [Self; 10] = [
        Self::Bodies,
        Self::Records,
        Self::Fetched,
        Self::Responses,
        Self::Streams,
        Self::Polls,
        Self::Instances,
        Self::Queues,
        Self::Clients,
        Self::Computations,
    ];

    /// The name in messages, and the size. A lone account can hold four of the largest bodies, and 1,000 streams.
    const fn definition(self) -> (&'static str, Size) {
        let bytes = Size::Bytes(8 * MAX_BODY_BYTES);
        match self {
            Self::Bodies => ("request bodies", bytes),
            Self::Records => ("records that are being written", bytes),
            Self::Fetched => ("fetched records", bytes),
            Self::Responses => ("unsent responses", bytes),
            Self::Streams => ("streams", Size::Count(2048)),
            Self::Polls => ("polls", Size::Count(512)),
            Self::Instances => ("consumer instances", Size::Count(512)),
            Self::Queues => ("queues", Size::Count(128)),
            Self::Clients => ("Kafka clients", Size::Count(2048)),
            Self::Computations => ("conversions", Size::Count(2)),
        }
    }

    /// For all accounts together.
    pub(crate) const fn total(self) -> usize {
        self.definition().1.permits()
    }
}

#[derive(Debug)]
pub(crate) struct Limits([Limit; Budget::ALL.len()]);

impl Limits {
    /// Without a login all callers are one account, which may use the totals.
    pub(crate) fn new() -> Self {
        Self(Budget::ALL.map(|budget| {
            let (what, size) = budget.definition();
            Limit::new(SERVICE, what, size)
        }))
    }

    pub(crate) fn of(&self, budget: Budget) -> &Limit {
        &self.0[budget as usize]
    }
}
