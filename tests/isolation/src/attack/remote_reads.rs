// SPDX-License-Identifier: Apache-2.0
//! Attacks that read and search records which are only in the bucket.

use super::logged_in::{connect_repeatedly, skip_response};
use super::{COUNTERS, Counters, Start};
use crate::accounts::{Account, Endpoints, OWN_PREFIX};
use crate::connection::{Connection, encode};
use crate::tiered_topic::{BATCH_RECORDS, LIST_OFFSETS_VERSION, TieredTopic};
use crate::victim::{FETCH_VERSION, produce};
use anyhow::{Context, Result};
use odradek_harness::{Random, TIMEOUT};
use odradek_records::Compression;
use odradek_wire::messages::MAX_TIMESTAMP;
use serde::{Deserialize, Serialize};
use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};

const CONNECTIONS: usize = 48;
/// The number of consecutive batches that a reader fetches before it abandons its read-ahead.
const SEQUENTIAL_BATCHES: i64 = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum RemoteReadAttack {
    /// Fetches 1,000 partitions with each request.
    ManyPartitions,
    /// Sends the same requests without reading the responses. Remote records cannot be sent from a file.
    UnreadResponses,
    /// Reads a partition until the broker reads ahead, and then continues at another position.
    AbandonedReadAhead,
    /// Searches 1,000 partitions with each request, by time and for the largest timestamp.
    ManySearches,
    /// Searches small objects whose batches are as large as possible after their decompression.
    CompressedSearches,
}

impl RemoteReadAttack {
    pub(crate) const ALL: [(&str, Self); 5] = [
        ("many-partitions", Self::ManyPartitions),
        ("unread-responses", Self::UnreadResponses),
        ("abandoned-read-ahead", Self::AbandonedReadAhead),
        ("many-searches", Self::ManySearches),
        ("compressed-searches", Self::CompressedSearches),
    ];

    /// Creates the attacker's topic. The uploads may take longer than the process of an attacker has for its start.
    ///
    /// # Errors
    /// The broker rejects a request, or does not upload the records in time.
    pub(crate) fn build(self, endpoints: &Endpoints) -> Result<()> {
        let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, Account::Member, TIMEOUT)?;
        self.topic().create(&mut connection, produce).with_context(|| format!("building the state of {self:?}"))
    }

    /// The uncompressed topics are four times as large as the 32 MiB that the broker has for remote reads.
    fn topic(self) -> TieredTopic {
        let (partitions, batches, batch_bytes, compression) = match self {
            Self::ManyPartitions | Self::UnreadResponses | Self::ManySearches => {
                (1_000, 1, 128 << 10, Compression::None)
            }
            Self::AbandonedReadAhead => (8, 64, 256 << 10, Compression::None),
            Self::CompressedSearches => (32, 1, 31 << 20, Compression::Zstd),
        };
        TieredTopic { name: OWN_PREFIX.into(), partitions, batches, batch_bytes, compression }
    }

    /// The frames that a connection sends next.
    fn next_requests(self, random: &mut Random) -> Result<Vec<Vec<u8>>> {
        let topic = self.topic();
        let first = random.between(0, topic.partitions as u64) as i32;
        match self {
            Self::ManyPartitions | Self::UnreadResponses => {
                // In a constant order, the cache would serve the same partitions again and again.
                let mut request = topic.fetch(0..topic.partitions, 0);
                request.topics[0].partitions.rotate_left(first as usize);
                Ok(vec![encode(&request, FETCH_VERSION)?])
            }
            Self::AbandonedReadAhead => {
                let start = random.between(0, (topic.batches - SEQUENTIAL_BATCHES) as u64) as i64;
                let request = |batch: i64| encode(&topic.fetch(first..first + 1, batch * BATCH_RECORDS), FETCH_VERSION);
                (start..start + SEQUENTIAL_BATCHES).map(request).collect()
            }
            Self::ManySearches | Self::CompressedSearches => {
                let timestamp = if random.between(0, 2) == 0 { 1 } else { MAX_TIMESTAMP };
                let mut request = topic.list_offsets(0..topic.partitions, timestamp);
                request.topics[0].partitions.rotate_left(first as usize);
                Ok(vec![encode(&request, LIST_OFFSETS_VERSION)?])
            }
        }
    }

    fn use_connection(self, number: usize, mut stream: TcpStream) -> Result<()> {
        let mut random = Random::new(number as u64);
        loop {
            for request in self.next_requests(&mut random)? {
                stream.write_all(&request)?;
                Counters::add(&COUNTERS.requests, 1);
                if self != Self::UnreadResponses {
                    skip_response(&mut stream)?;
                }
            }
        }
    }
}

/// See [`super::Attack::RemoteReads`].
pub(super) fn repeat(sources: Vec<Ipv4Addr>, attack: RemoteReadAttack) -> Start {
    connect_repeatedly(sources, Account::Member, CONNECTIONS, move |number, stream| {
        attack.use_connection(number, stream)
    })
}
