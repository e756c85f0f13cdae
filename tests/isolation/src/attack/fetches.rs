// SPDX-License-Identifier: Apache-2.0
//! Attacks with Fetch on a topic with many partitions: requests that wait, and responses that are never read.

use super::logged_in::{connect_repeatedly, skip_response};
use super::{COUNTERS, Counters, Start};
use crate::accounts::{Account, OWN_PREFIX};
use crate::connection::{Connection, encode};
use crate::victim::{FETCH_VERSION, batch, now_ms, produce};
use anyhow::{Context, Result, ensure};
use odradek_records::{BatchBuilder, BatchOptions};
use odradek_wire::messages::{FetchPartition, FetchRequest, FetchTopic, FetchableTopicResponse};
use odradek_wire::requests::create_topic;
use serde::{Deserialize, Serialize};
use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

/// Timeout of each step that builds the state.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// Partitions of the requests that wait. Their fetch sessions on all connections just fit into the cache.
const WAITING_PARTITIONS: i32 = 2_000;
/// A pass over this many partitions takes longer than the pause between two records.
const WOKEN_PARTITIONS: i32 = 10_000;
/// Partitions of the unread responses: more than the cache of sealed segments holds with [`FetchAttack::open_files`].
const UNREAD_PARTITIONS: i32 = 400;
const CONNECTIONS: usize = 48;
/// One request fewer than the broker reads from a connection.
const PIPELINED: i32 = 63;
/// The longest wait that a broker grants.
const LONGEST_WAIT_MS: i32 = 300_000;
/// A request with a short wait is overdue after this time.
const SHORT_WAIT: (i32, Duration) = (500, Duration::from_millis(2_500));
/// Time between two connections with unread files. A dozen of them would use up all files of the broker.
const READ_INTERVAL: Duration = Duration::from_millis(200);
/// Records above this size are sent from their file, and smaller ones are copied.
const SENT_FROM_FILE: usize = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum FetchAttack {
    /// Pipelined incremental requests of 50 bytes that wait, each for all partitions of its fetch session.
    WaitingSessions,
    /// Pipelined requests that wait, and name all partitions.
    WaitingFullRequests,
    /// Requests that small records wake all the time, but never satisfy. They also have to end in time.
    MinBytes,
    /// Unread responses that are sent from sealed segments.
    UnreadFiles,
    /// Unread responses whose records are in memory, behind a request that waits.
    UnreadCopies,
}

impl FetchAttack {
    pub(crate) const ALL: [(&str, Self); 5] = [
        ("waiting-sessions", Self::WaitingSessions),
        ("waiting-full-requests", Self::WaitingFullRequests),
        ("min-bytes", Self::MinBytes),
        ("unread-files", Self::UnreadFiles),
        ("unread-copies", Self::UnreadCopies),
    ];

    /// The limit of open files that the broker needs for this attack, since that of the machine may be out of reach.
    pub(crate) fn open_files(self) -> Option<u64> {
        (self == Self::UnreadFiles).then_some(4_096)
    }

    fn partitions(self) -> i32 {
        match self {
            Self::WaitingSessions | Self::WaitingFullRequests => WAITING_PARTITIONS,
            Self::MinBytes => WOKEN_PARTITIONS,
            Self::UnreadFiles | Self::UnreadCopies => UNREAD_PARTITIONS,
        }
    }

    /// Creates the topic. For unread responses, each partition gets a sealed segment with one record.
    fn build(self, connection: &mut Connection) -> Result<()> {
        let request = create_topic(OWN_PREFIX, Some(self.partitions()), Some(1), [("segment.ms", "60000")], 60_000);
        ensure!(connection.call(&request, 4)?.topics[0].error_code == 0, "the topic is rejected");
        let deadline = Instant::now() + STEP_TIMEOUT;
        let has_error =
            |topic: &FetchableTopicResponse| topic.partitions.iter().any(|partition| partition.error_code != 0);
        while connection.call(&self.request(0, 0), FETCH_VERSION)?.responses.iter().any(has_error) {
            ensure!(Instant::now() < deadline, "the broker does not create the logs");
            std::thread::sleep(Duration::from_millis(100));
        }
        let bytes = match self {
            Self::UnreadFiles => SENT_FROM_FILE + 8_000,
            Self::UnreadCopies => SENT_FROM_FILE - 2_000,
            Self::WaitingSessions | Self::WaitingFullRequests | Self::MinBytes => return Ok(()),
        };
        let mut old = BatchBuilder::new(BatchOptions::default());
        old.append(now_ms() - 120_000, None, Some(&vec![0; bytes]), &[]);
        for records in [old.build(), batch(b"rolls the segment")] {
            (0..self.partitions()).try_for_each(|index| produce(connection, OWN_PREFIX, index, &records))?;
        }
        Ok(())
    }

    /// A request for all partitions from this offset, without a fetch session.
    fn request(self, fetch_offset: i64, max_wait_ms: i32) -> FetchRequest {
        let partition =
            |partition| FetchPartition { partition, fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
        let partitions = (0..self.partitions()).map(partition).collect();
        let topics = vec![FetchTopic { topic: OWN_PREFIX.into(), partitions, ..FetchTopic::default() }];
        let min_bytes = if self == Self::MinBytes { 1 << 20 } else { 1 };
        FetchRequest { max_wait_ms, min_bytes, max_bytes: 50 << 20, topics, ..FetchRequest::default() }
    }

    fn use_connection(self, number: usize, mut stream: TcpStream) -> Result<()> {
        let mut connection = Connection::plain(stream.try_clone()?);
        let requests = match self {
            Self::WaitingSessions => {
                let opening = FetchRequest { session_epoch: 0, ..self.request(0, 0) };
                let session_id = connection.call(&opening, FETCH_VERSION)?.session_id;
                let empty = FetchRequest { session_id, topics: Vec::new(), ..self.request(0, LONGEST_WAIT_MS) };
                (1..=PIPELINED).map(|session_epoch| FetchRequest { session_epoch, ..empty.clone() }).collect()
            }
            Self::WaitingFullRequests => vec![self.request(0, LONGEST_WAIT_MS); PIPELINED as usize],
            Self::MinBytes if number == 0 => loop {
                produce(&mut connection, OWN_PREFIX, self.partitions() - 1, &batch(b"small"))?;
                std::thread::sleep(Duration::from_micros(500));
            },
            Self::MinBytes => return self.expect_timely_responses(stream),
            Self::UnreadFiles => {
                // Simultaneous reads would share their files, and get small responses for lack of memory.
                std::thread::sleep(READ_INTERVAL * number as u32);
                vec![self.request(0, 0); 4]
            }
            Self::UnreadCopies => {
                let unread = std::iter::repeat_n(self.request(0, 0), PIPELINED as usize);
                std::iter::once(self.request(2, LONGEST_WAIT_MS)).chain(unread).collect()
            }
        };
        stream.set_write_timeout(None)?;
        for request in &requests {
            stream.write_all(&encode(request, FETCH_VERSION)?)?;
            Counters::add(&COUNTERS.requests, 1);
        }
        if self == Self::UnreadFiles {
            loop {
                std::thread::park();
            }
        }
        // The responses to waiting requests come only when the broker gives up on them.
        stream.set_read_timeout(None)?;
        std::io::copy(&mut stream, &mut std::io::sink())?;
        Ok(())
    }

    fn expect_timely_responses(self, mut stream: TcpStream) -> Result<()> {
        let (wait_ms, overdue) = SHORT_WAIT;
        let request = encode(&self.request(0, wait_ms), FETCH_VERSION)?;
        stream.set_read_timeout(Some(overdue))?;
        loop {
            stream.write_all(&request)?;
            Counters::add(&COUNTERS.requests, 1);
            skip_response(&mut stream).inspect_err(|_| Counters::add(&COUNTERS.overdue, 1))?;
        }
    }
}

/// See [`super::Attack::Fetches`].
pub(super) fn build_and_repeat(sources: Vec<Ipv4Addr>, attack: FetchAttack) -> Start {
    Box::new(move |endpoints, has_effect| {
        let mut connection = Connection::scram(Ipv4Addr::LOCALHOST, endpoints.scram, Account::Member, STEP_TIMEOUT)?;
        attack.build(&mut connection).with_context(|| format!("building the state of {attack:?}"))?;
        let connections = if attack == FetchAttack::MinBytes { 3 } else { CONNECTIONS };
        let use_connection = move |number, stream| attack.use_connection(number, stream);
        connect_repeatedly(sources, Account::Member, connections, use_connection)(endpoints, has_effect)
    })
}
