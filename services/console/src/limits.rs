// SPDX-License-Identifier: Apache-2.0
//! The limits that bound the console's memory use, and the total that they add up to.
//!
//! Only the connections of browsers are shared by all clusters of a console. Each cluster has all other limits for itself:
//! requests hold their permits while they wait for brokers, so a cluster that hangs would use up a shared limit.
use odradek_client::RecordMemory;
use odradek_service::{LARGE_RESPONSE, MAX_HEAD, TLS_BUFFER_BYTES};

/// Names the console in the messages of its limits, in its threads and in its metrics.
pub(crate) const SERVICE: &str = "console";

const MIB: usize = 1 << 20;

/// Clusters of one console. Their names fit into one menu, and their cookies into 4 KiB of a request's head.
pub(crate) const MAX_CLUSTERS: usize = 16;
/// Size of the records of a batch: what a broker with 512 MiB accepts. A record of 20 MB fits.
pub(crate) const MAX_BATCH_BYTES: usize = 32 * MIB;
/// Searches of all sessions. Each one can occupy a core.
pub(crate) const MAX_SEARCHES: usize = 4;
/// Tails of all sessions. Each one has a thread, a buffer, and a connection to each leader.
pub(crate) const MAX_TAILS: usize = 64;
/// Size of the lines in the buffer of a search or a tail, unless a single one is larger.
pub(crate) const STREAM_BUFFER_BYTES: usize = MIB;
/// Size of all downloads, copies, lists of the API and large responses, from their start until the peer has them: two of
/// the largest records.
pub(crate) const MAX_RESULT_BYTES: usize = 2 * MAX_BATCH_BYTES;
/// Open connections. A browser opens at most 6. Half of the usual limit of 1,024 descriptors remains for connections to
/// brokers.
pub(crate) const MAX_CONNECTIONS: usize = 512;
/// Size of the body of a request: a record of Kafka's default maximum, 1 MiB, of which a form encodes each byte as three.
pub(crate) const MAX_BODY: usize = 4 * MIB;
/// Size of all bodies that are larger than [`MAX_HEAD`] together.
pub(crate) const MAX_BODIES: usize = 4 * MAX_BODY;
/// Size of the parsed schemas, and of the one large record that is decoded at a time. The small records of all readers, with
/// 64 KiB each, take about as much.
pub(crate) const MAX_SCHEMA_MEMORY: usize = 4 * MIB;

/// What the thread of a search or a tail keeps of zstd: the window of a small batch, a block, and tables.
const THREAD_BYTES: usize = 2 * RecordMemory::SMALL_BATCH_BYTES;
/// The program itself.
const PROGRAM_BYTES: usize = 16 * MIB;
/// The history (20 MB), the sessions, and the previews on pages of records and in searches.
const STATE_BYTES: usize = 32 * MIB;

/// The memory that does not depend on the number of clusters.
const SHARED_MEMORY: usize = PROGRAM_BYTES + MAX_CONNECTIONS * (MAX_HEAD + LARGE_RESPONSE + TLS_BUFFER_BYTES);
/// The memory for a cluster that has reached all of its limits at once. Not included are the metadata from
/// which a page of topics, groups or brokers is built, the buffers of sockets, and what the allocator keeps.
const CLUSTER_MEMORY: usize = STATE_BYTES
    + RecordMemory::total_bytes(MAX_BATCH_BYTES)
    + (MAX_SEARCHES + MAX_TAILS) * (STREAM_BUFFER_BYTES + THREAD_BYTES)
    + MAX_RESULT_BYTES
    + MAX_BODIES
    + 3 * MAX_SCHEMA_MEMORY;

const _: () = assert!(
    SHARED_MEMORY == 138 * MIB && CLUSTER_MEMORY == 370 * MIB,
    "docs/design/memory.md has these sums, and the pod of a console for one cluster has 512 MiB"
);
