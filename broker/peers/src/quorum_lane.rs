// SPDX-License-Identifier: Apache-2.0
//! Queues the quorum messages for one broker, and sends them one after another without waiting for responses. This
//! module must not depend on the content of the messages.
//!
//! Losing a message is acceptable, because the protocol repeats the ones that matter. A full queue drops its oldest
//! messages, since a later request or response supersedes an earlier one and never the reverse. If a connection cannot
//! be opened, all queued messages are dropped, because they would be stale by the time another attempt succeeds.
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use odradek_model::BrokerId;
use odradek_quorum::quorum::Message;
use odradek_wire::client::{ClientError, ClientStream};
use odradek_wire::private::{PrivateApiKey, PrivateHeader};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::lane::{Address, BackOff, is_io_loss, open};
use super::{PeerError, Peers};
use crate::quorum_messages;

/// Maximum number of queued messages to one broker. A member has at most one fetch, one pre-vote and one announcement
/// in flight to another, and one response to each of the other's; twice that number allows for a burst when the
/// controller changes.
const MAX_QUEUED_MESSAGES: usize = 16;
/// Maximum size of the queued messages to one broker; the newest message is always queued. A response with records
/// has 1 MiB (`QuorumSettings::max_response_bytes`), and a fetch is repeated after 1.5 s: no member awaits more than
/// four responses.
const MAX_QUEUED_BYTES: usize = 4 << 20;
/// Timeout for writing one message. A fetch asks for what its link delivers within a second.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The queued messages to one broker.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    queue: Mutex<Queue>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<(usize, Vec<Bytes>)>,
    bytes: usize,
    is_closed: bool,
}

impl Queue {
    fn push(&mut self, segments: Vec<Bytes>) {
        let bytes = segments.iter().map(Bytes::len).sum();
        while !self.messages.is_empty()
            && (self.messages.len() >= MAX_QUEUED_MESSAGES || self.bytes + bytes > MAX_QUEUED_BYTES)
        {
            self.pop();
        }
        self.bytes += bytes;
        self.messages.push_back((bytes, segments));
    }

    fn pop(&mut self) -> Option<Vec<Bytes>> {
        let (bytes, segments) = self.messages.pop_front()?;
        self.bytes -= bytes;
        Some(segments)
    }
}

impl Outbox {
    /// Queues a message. Never blocks.
    pub(super) fn push(&self, message: &Message) {
        let header = PrivateHeader { key: PrivateApiKey::Quorum, version: 0, correlation_id: 0 };
        match header.encode_frame(&quorum_messages::encode(message)) {
            Ok(segments) => {
                self.lock().push(segments);
                self.changed.notify_one();
            }
            Err(error) => tracing::error!(%error, "cannot encode a quorum message"),
        }
    }

    /// Ends the task that sends the messages.
    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_one();
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    fn clear(&self) {
        let mut queue = self.lock();
        queue.messages.clear();
        queue.bytes = 0;
    }

    /// The next message; `None` once it is closed.
    async fn next(&self) -> Option<Vec<Bytes>> {
        loop {
            {
                let mut queue = self.lock();
                if queue.is_closed {
                    return None;
                }
                if let Some(segments) = queue.pop() {
                    return Some(segments);
                }
            }
            self.changed.notified().await;
        }
    }
}

/// Sends the queued messages until the outbox is closed or [`Peers`] is dropped.
pub(super) async fn run(peers: Weak<Peers>, to: BrokerId, outbox: Arc<Outbox>) {
    let mut back_off = BackOff::default();
    let mut connection: Option<(Address, ClientStream)> = None;
    loop {
        let next = match &mut connection {
            None => outbox.next().await,
            // Detects a reset at once and not with the next message, since the quorum waits for such losses.
            Some((_, stream)) => tokio::select! {
                biased;
                error = stream.closed() => {
                    connection = None;
                    let Some(peers) = peers.upgrade() else { return };
                    tracing::debug!(broker = %to, %error, "quorum connection ended");
                    peers.report_if_lost_io(to, &error);
                    continue;
                }
                next = outbox.next() => next,
            },
        };
        let (Some(segments), Some(held)) = (next, peers.upgrade()) else { return };
        if connection.as_ref().is_some_and(|(address, _)| !held.addresses(to).contains(address)) {
            connection = None;
        }
        if connection.is_none() {
            back_off.wait().await;
            match connect(&held, to, &back_off).await {
                Ok(opened) => {
                    back_off.succeeded();
                    connection = Some(opened);
                }
                Err(error) => {
                    // The discovery may find an address at any moment.
                    if !matches!(error, PeerError::NoAddress(_)) {
                        back_off.failed();
                    }
                    outbox.clear();
                    held.log_connection_error(to, &error);
                    continue;
                }
            }
        }
        let Some((_, stream)) = &mut connection else { continue };
        let written = timeout(WRITE_TIMEOUT, stream.write(segments)).await;
        match written {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                held.report_if_lost_io(to, &error);
                connection = None;
            }
            Err(_) => connection = None,
        }
    }
}

async fn connect(peers: &Peers, to: BrokerId, back_off: &BackOff) -> Result<(Address, ClientStream), PeerError> {
    let address = back_off.select(to, peers.addresses(to))?;
    let connection = open(peers, to, &address).await?;
    let stream = connection.into_stream().ok_or(PeerError::Connect(ClientError::Closed))?;
    Ok((address, stream))
}

impl Peers {
    fn report_if_lost_io(&self, broker: BrokerId, error: &io::Error) {
        if is_io_loss(error) {
            self.report_loss(broker);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segments(bytes: usize) -> Vec<Bytes> {
        vec![Bytes::from(vec![0; bytes])]
    }

    #[test]
    fn a_full_queue_drops_the_oldest_messages() {
        let mut queue = Queue::default();
        for bytes in 1..=MAX_QUEUED_MESSAGES + 3 {
            queue.push(segments(bytes));
        }
        assert_eq!(queue.messages.len(), MAX_QUEUED_MESSAGES);
        assert_eq!(queue.pop().unwrap(), segments(4), "three were dropped");
        queue.push(segments(MAX_QUEUED_BYTES - 100));
        assert!(queue.bytes <= MAX_QUEUED_BYTES);
        queue.push(segments(2 * MAX_QUEUED_BYTES));
        assert_eq!((queue.messages.len(), queue.bytes), (1, 2 * MAX_QUEUED_BYTES));
        queue.push(segments(1));
        assert_eq!((queue.messages.len(), queue.bytes), (1, 1), "nothing is queued beside an oversized message");
    }
}
