// SPDX-License-Identifier: Apache-2.0
//! Applies the client quotas of the metadata to the requests and connections of this broker
//! (`QuotaFactory.QuotaManagers` in Kafka). Other brokers and the operator use the private listener, which has no
//! quotas.
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use odradek_metadata::BrokerSettings;
use odradek_model::Principal;
use odradek_net::ConnectionContext;
use odradek_peers::PRIVATE_LISTENER;
use odradek_platform::clock::Clock;
use odradek_security::quota::{
    Admission, ClientQuotaManager, QuotaIndex, QuotaKey, QuotaSubject, QuotaWindow, SampledRate, TokenBucket,
};
use odradek_share_state::Payer;
use parking_lot::{Mutex, MutexGuard};

use crate::metrics::Metrics;

/// The quotas, and what clients have used.
#[derive(Debug)]
pub struct ClientQuotas {
    produce: SharedManager<SampledRate>,
    /// Applies the producer quota to dead letters. They have no connection to throttle, so a token bucket tracks the excess
    /// bytes, which a sampled rate would forget at the end of its window.
    dead_letters: Mutex<ClientQuotaManager<TokenBucket>>,
    fetch: SharedManager<SampledRate>,
    request_time: SharedManager<SampledRate>,
    controller_mutation: SharedManager<TokenBucket>,
    connection_creation: SharedManager<SampledRate>,
    /// The longest time for which a refused connection stays open.
    longest_refusal_ms: i64,
    clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
}

#[derive(Debug)]
struct SharedManager<M> {
    /// Whether there are quotas of this kind. Without them, a request needs no lock.
    is_enabled: AtomicBool,
    manager: Mutex<ClientQuotaManager<M>>,
}

impl<M> SharedManager<M> {
    fn new(manager: ClientQuotaManager<M>) -> Self {
        Self { is_enabled: AtomicBool::new(false), manager: Mutex::new(manager) }
    }

    /// The lock is held for a few lookups.
    fn lock(&self) -> MutexGuard<'_, ClientQuotaManager<M>> {
        self.manager.lock()
    }

    /// The sender of a request, if it may have a quota.
    fn client(&self, connection: &ConnectionContext, client_id: &str) -> Option<QuotaClient> {
        let is_enabled = self.is_enabled.load(Ordering::Relaxed) && *connection.listener != *PRIVATE_LISTENER;
        is_enabled.then(|| QuotaClient { connection: connection.clone(), client_id: client_id.to_owned() })
    }
}

/// The sender of a request that may have a quota.
#[derive(Debug)]
pub(crate) struct QuotaClient {
    connection: ConnectionContext,
    client_id: String,
}

impl QuotaClient {
    /// The length of the client id, which can be 32 KiB.
    pub(crate) fn client_id_bytes(&self) -> usize {
        self.client_id.len()
    }

    fn subject(&self) -> QuotaSubject<'_> {
        QuotaSubject::Client { user: &self.connection.principal().name, client_id: &self.client_id }
    }
}

impl ClientQuotas {
    /// Without quotas.
    pub fn new(settings: &BrokerSettings, clock: Arc<dyn Clock>, metrics: Arc<Metrics>) -> Self {
        let window = |samples: &str, seconds: &str| QuotaWindow {
            samples: settings.number(samples) as u32,
            sample_ms: settings.number(seconds) * 1000,
        };
        let clients = window("quota.window.num", "quota.window.size.seconds");
        let controller = window("controller.quota.window.num", "controller.quota.window.size.seconds");
        let rate = |key| SharedManager::new(ClientQuotaManager::new(key, clients));
        Self {
            produce: rate(QuotaKey::ProducerByteRate),
            dead_letters: Mutex::new(ClientQuotaManager::new(QuotaKey::ProducerByteRate, clients)),
            fetch: rate(QuotaKey::ConsumerByteRate),
            request_time: rate(QuotaKey::RequestPercentage),
            controller_mutation: SharedManager::new(ClientQuotaManager::new(
                QuotaKey::ControllerMutationRate,
                controller,
            )),
            connection_creation: rate(QuotaKey::ConnectionCreationRate),
            longest_refusal_ms: clients.sample_ms,
            clock,
            metrics,
        }
    }

    /// Replaces the quotas.
    pub fn set_quotas(&self, quotas: &QuotaIndex) {
        self.produce.lock().set_quotas(quotas);
        self.fetch.lock().set_quotas(quotas);
        self.request_time.lock().set_quotas(quotas);
        self.controller_mutation.lock().set_quotas(quotas);
        self.connection_creation.lock().set_quotas(quotas);
        for (key, is_enabled) in [
            (QuotaKey::ProducerByteRate, &self.produce.is_enabled),
            (QuotaKey::ConsumerByteRate, &self.fetch.is_enabled),
            (QuotaKey::RequestPercentage, &self.request_time.is_enabled),
            (QuotaKey::ControllerMutationRate, &self.controller_mutation.is_enabled),
            (QuotaKey::ConnectionCreationRate, &self.connection_creation.is_enabled),
        ] {
            is_enabled.store(quotas.has(key), Ordering::Relaxed);
        }
        let mut dead_letters = self.dead_letters.lock();
        if dead_letters.quotas() != quotas {
            // Forgets the debts, which can last hours, so that raising a quota takes effect at once.
            dead_letters.set_quotas(&QuotaIndex::default());
            dead_letters.set_quotas(quotas);
        }
    }

    /// Whether the dead letters of a client have to wait because its earlier letters have exceeded its producer quota.
    pub(crate) fn throttles_dead_letters(&self, payer: &Payer) -> bool {
        self.dead_letters.lock().record(subject_of(payer), 0, self.clock.monotonic()) > 0
    }

    /// Records dead letters as if the client had produced them.
    pub(crate) fn record_dead_letters(&self, payer: &Payer, bytes: u64) {
        let (subject, now) = (subject_of(payer), self.clock.monotonic());
        self.produce.lock().record(subject, bytes, now);
        let time_ms = self.dead_letters.lock().record(subject, bytes, now);
        if time_ms > 0 {
            self.metrics.throttled(QuotaKey::ProducerByteRate.name(), time_ms as u64);
        }
    }

    /// The sender of a Produce request, if it may have a quota.
    pub(crate) fn producer(&self, connection: &ConnectionContext, client_id: &str) -> Option<QuotaClient> {
        self.produce.client(connection, client_id)
    }

    /// Records what a producer has sent, and throttles its connection if it exceeds its quota.
    pub(crate) fn record_produced(&self, client: &QuotaClient, bytes: u64) {
        let time_ms = self.produce.lock().record(client.subject(), bytes, self.clock.monotonic());
        self.throttle(client, QuotaKey::ProducerByteRate, time_ms);
    }

    /// The sender of a Fetch request, if it may have a quota.
    pub(crate) fn consumer(&self, connection: &ConnectionContext, client_id: &str) -> Option<QuotaClient> {
        self.fetch.client(connection, client_id)
    }

    /// The most bytes that a consumer can fetch at once without a throttle.
    pub(crate) fn largest_fetch(&self, client: &QuotaClient) -> usize {
        let largest = self.fetch.lock().largest_amount(client.subject());
        largest.map_or(usize::MAX, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
    }

    /// Whether a consumer may get the records that were read for it. If not, its connection is throttled.
    pub(crate) fn admit_fetch(&self, client: &QuotaClient, bytes: usize) -> bool {
        let admission = self.fetch.lock().admit(client.subject(), bytes as u64, self.clock.monotonic());
        self.apply(client, QuotaKey::ConsumerByteRate, admission)
    }

    /// The sender of a request, if it may have a quota for the time of its requests.
    pub(crate) fn requester(&self, connection: &ConnectionContext, client_id: &str) -> Option<QuotaClient> {
        self.request_time.client(connection, client_id)
    }

    /// Throttles the connection if the client's earlier requests have taken too much time. Returns the sender of the new
    /// request if it has a quota for that time.
    pub(crate) fn begin_request(&self, connection: &ConnectionContext, client_id: &str) -> Option<QuotaClient> {
        let client = self.requester(connection, client_id)?;
        let time_ms = self.request_time.lock().throttle_for_time(client.subject(), self.clock.monotonic())?;
        self.throttle(&client, QuotaKey::RequestPercentage, time_ms);
        Some(client)
    }

    /// Records time that a thread has spent on a request.
    pub(crate) fn record_request_time(&self, client: &QuotaClient, time: Duration) {
        self.request_time.lock().record_time(client.subject(), time, self.clock.monotonic());
    }

    /// The sender of a request to the controller, if it may have a quota.
    pub(crate) fn administrator(&self, connection: &ConnectionContext, client_id: &str) -> Option<QuotaClient> {
        self.controller_mutation.client(connection, client_id)
    }

    /// Whether the client may create or delete this number of partitions now. Clients without THROTTLING_QUOTA_EXCEEDED
    /// are admitted and throttled afterwards.
    pub(crate) fn admit_mutation(&self, client: &QuotaClient, partitions: usize, is_old: bool) -> bool {
        let now = self.clock.monotonic();
        let mut manager = self.controller_mutation.lock();
        let admission = if is_old {
            Admission::Admitted(manager.record(client.subject(), partitions as u64, now))
        } else {
            manager.admit(client.subject(), partitions as u64, now)
        };
        drop(manager);
        self.apply(client, QuotaKey::ControllerMutationRate, admission)
    }

    /// Whether to refuse a new connection, and how long to keep it open.
    pub(crate) fn refuse_connection(&self, listener: &str, address: IpAddr) -> Option<Duration> {
        if !self.connection_creation.is_enabled.load(Ordering::Relaxed) || listener == PRIVATE_LISTENER {
            return None;
        }
        match self.connection_creation.lock().admit(QuotaSubject::Address(address), 1, self.clock.monotonic()) {
            Admission::Admitted(_) => None,
            Admission::Refused(time_ms) => Some(Duration::from_millis(time_ms.min(self.longest_refusal_ms) as u64)),
        }
    }

    fn apply(&self, client: &QuotaClient, key: QuotaKey, admission: Admission) -> bool {
        let (Admission::Admitted(time_ms) | Admission::Refused(time_ms)) = admission;
        self.throttle(client, key, time_ms);
        matches!(admission, Admission::Admitted(_))
    }

    fn throttle(&self, client: &QuotaClient, key: QuotaKey, time_ms: i64) {
        if time_ms > 0 {
            client.connection.throttle.throttle(time_ms);
            let connection = &client.connection;
            tracing::debug!(
                principal = %connection.principal(), address = %connection.address, quota = key.name(), time_ms,
                "client exceeded its quota; throttling its connection"
            );
            self.metrics.throttled(key.name(), time_ms as u64);
        }
    }
}

fn subject_of(payer: &Payer) -> QuotaSubject<'_> {
    QuotaSubject::Client {
        user: payer.account.name().unwrap_or(Principal::ANONYMOUS_NAME),
        client_id: &payer.client_id,
    }
}
