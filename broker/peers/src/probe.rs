// SPDX-License-Identifier: Apache-2.0
//! Probes whether a broker's process is alive, for example after one of its connections was refused or reset. This
//! module only reports the outcome, and must not act on it.
use std::io;
use std::time::Duration;

use odradek_model::{BrokerId, ProbeOutcome};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout_at};

use super::lane::{authenticate, is_io_loss, is_loss};
use super::{PeerError, Peers};

/// Timeout of a probe. An authenticated connection takes a few round trips, so 500 ms are long within a cluster, and
/// short compared with the session timeout.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of one attempt to connect. The kernel repeats a lost packet only after a second, so each probe has room for
/// another attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(250);
/// Pause after a connection that ended during its authentication.
const RETRY_BACK_OFF: Duration = Duration::from_millis(20);

impl Peers {
    /// Opens an authenticated connection. Only a broker that accepts no connection at all is unreachable.
    pub async fn probe_process(&self, broker: BrokerId) -> ProbeOutcome {
        let until = Instant::now() + PROBE_TIMEOUT;
        // An unknown address or a failed name service says nothing about the broker.
        let Some(address) = self.addresses(broker).into_iter().next() else { return ProbeOutcome::Silent };
        let Ok(Ok(addresses)) = timeout_at(until, lookup_host(address)).await else { return ProbeOutcome::Silent };
        let addresses: Vec<_> = addresses.collect();
        let mut outcome = ProbeOutcome::Unreachable;
        while Instant::now() < until {
            let attempt_until = until.min(Instant::now() + ATTEMPT_TIMEOUT);
            let stream = match timeout_at(attempt_until, TcpStream::connect(&*addresses)).await {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) if is_refused(&error) => return ProbeOutcome::Unreachable,
                // For example, this process has no free file descriptor.
                Ok(Err(_)) => return ProbeOutcome::Silent,
                Err(_) => continue,
            };
            outcome = ProbeOutcome::Silent;
            match timeout_at(until, authenticate(self, broker, stream)).await {
                Ok(Ok(_)) => return ProbeOutcome::Alive,
                // When a process ends, the kernel closes its sockets one by one. A probe may still connect before the
                // listener is closed.
                Ok(Err(PeerError::Connect(error))) if is_loss(&error) => sleep(RETRY_BACK_OFF).await,
                Ok(Err(_)) | Err(_) => return ProbeOutcome::Silent,
            }
        }
        outcome
    }
}

/// Whether the machine refused the connection, or the network reported that it cannot be reached.
fn is_refused(error: &io::Error) -> bool {
    is_io_loss(error) || matches!(error.kind(), io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable)
}
