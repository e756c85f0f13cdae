// SPDX-License-Identifier: Apache-2.0
//! The connections from the simulated brokers to the source. Like the object store, the source answers within the task that asks
//! it, after delays on the simulated clock.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_mirroring_tasks::{Admission, MirrorOptions, PortFuture, SourceConnection, SourceError, SourceNetwork};
use odradek_model::MirrorSource;
use odradek_security::source_credentials::{CredentialKey, SourceCredentials};
use odradek_wire::ApiKey;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::fetches::Reply;
use super::requests::{PORT, host_of};
use super::{STEP_MS, Source};
use crate::Happening;
use crate::cluster::profile::MirrorProfile;

pub(in crate::cluster) fn address_of(broker: usize) -> String {
    format!("{}:{PORT}", host_of(broker))
}

/// The source, for the run and for all brokers.
#[derive(Clone, Debug)]
pub(in crate::cluster) struct SharedSource {
    source: Arc<Mutex<Source>>,
    began: Instant,
}

impl SharedSource {
    /// To be called at the beginning of the run.
    pub(in crate::cluster) fn new(source: Source) -> Self {
        Self { source: Arc::new(Mutex::new(source)), began: Instant::now() }
    }

    pub(in crate::cluster) fn lock(&self) -> MutexGuard<'_, Source> {
        let mut source = self.source.lock();
        source.now = self.began.elapsed().as_millis() as u64;
        source
    }

    pub(in crate::cluster) fn options(&self) -> MirrorOptions {
        let key = Arc::new(|| Ok(CredentialKey::derive(b"simulated")));
        MirrorOptions { network: Arc::new(self.clone()), key, timings: MirrorProfile::timings() }
    }

    /// Waits while a message travels. Fails if it is lost, or if the broker is down or has restarted since `generation`.
    async fn transit(&self, broker: usize, generation: Option<u64>) -> Result<u64, SourceError> {
        let (delay_ms, is_lost) = self.lock().transit_ms();
        sleep(Duration::from_millis(delay_ms)).await;
        let silent_ms = {
            let source = self.lock();
            let state = &source.brokers[broker];
            if !is_lost && source.now >= state.down_until && generation.is_none_or(|known| known == state.generation) {
                return Ok(state.generation);
            }
            if state.is_silent { state.down_until.saturating_sub(source.now).min(60_000) } else { 0 }
        };
        sleep(Duration::from_millis(silent_ms)).await;
        Err(SourceError::Unavailable("the connection was reset".to_owned()))
    }
}

impl Source {
    fn log_in(&mut self) -> Result<(), SourceError> {
        if self.now >= self.rejects_logins_until {
            return Ok(());
        }
        self.tally.note(Happening::SourceLoginRejected);
        Err(SourceError::Authentication("the password is wrong".to_owned()))
    }

    /// The time of a message, and whether it is lost.
    fn transit_ms(&mut self) -> (u64, bool) {
        let (loss, delay) = if self.now < self.faults_end { self.network_faults } else { (0, 0) };
        let is_lost = self.random.per_mille(loss);
        self.tally.add(Happening::SourceConnectionLost, is_lost.into());
        let longest_ms = if is_lost || self.random.per_mille(delay) { 2_000 } else { 8 };
        (self.random.between(2, longest_ms), is_lost)
    }
}

impl SourceNetwork for SharedSource {
    fn connect<'a>(
        &'a self,
        address: &'a str,
        _source: &'a MirrorSource,
        _credentials: &'a SourceCredentials,
    ) -> PortFuture<'a, Result<Box<dyn SourceConnection>, SourceError>> {
        Box::pin(async move {
            let brokers = self.lock().brokers.len();
            let broker = (0..brokers).find(|broker| address_of(*broker) == address).expect("an address of the source");
            let generation = self.transit(broker, None).await?;
            self.lock().log_in()?;
            Ok(Box::new(Connection { source: self.clone(), broker, generation, is_in_use: false }) as _)
        })
    }
}

struct Connection {
    source: SharedSource,
    broker: usize,
    generation: u64,
    /// Stays set after an exchange that has failed or was cancelled.
    is_in_use: bool,
}

impl Connection {
    async fn round_trip(&self, request: Bytes) -> Result<Bytes, SourceError> {
        self.source.transit(self.broker, Some(self.generation)).await?;
        let slow_ms = self.source.lock().slow_ms(request.clone());
        let mut reply = self.source.lock().answer(self.broker, request);
        let response = loop {
            let fetch = match reply {
                Reply::Frame(frame) => break frame,
                Reply::Waiting(fetch) => fetch,
            };
            let until_step_ms = STEP_MS + 1 - self.source.lock().now % STEP_MS;
            sleep(Duration::from_millis(until_step_ms)).await;
            reply = self.source.lock().continue_fetch(fetch);
        };
        if let Some(slow_ms) = slow_ms {
            sleep(Duration::from_millis(slow_ms)).await;
        }
        self.source.transit(self.broker, Some(self.generation)).await?;
        Ok(self.source.lock().garble(response))
    }
}

impl SourceConnection for Connection {
    fn version(&self, key: ApiKey) -> Option<i16> {
        self.source.lock().version_of(key)
    }

    /// The client has not always noticed that the other side is gone.
    fn is_open(&mut self) -> bool {
        let mut source = self.source.lock();
        source.brokers[self.broker].generation == self.generation || source.random.per_mille(500)
    }

    fn exchange<'a>(
        &'a mut self,
        request: Bytes,
        max_bytes: usize,
        timeout: Duration,
        admit: Admission<'a>,
    ) -> PortFuture<'a, Result<Bytes, SourceError>> {
        Box::pin(async move {
            assert!(
                !std::mem::replace(&mut self.is_in_use, true),
                "a connection is used after an error or a cancellation"
            );
            let late = |_| SourceError::Unavailable("the response is late".to_owned());
            let response = tokio::time::timeout(timeout, self.round_trip(request)).await.map_err(late)??;
            assert!(response.len() <= max_bytes, "the mirror's limit is too low for a small response");
            admit(response.len()).await;
            self.is_in_use = false;
            Ok(response)
        })
    }
}
