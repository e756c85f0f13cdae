// SPDX-License-Identifier: Apache-2.0
//! Opens the listeners of a broker: the private one for other brokers, and those for clients.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_net::budget::Budget;
use odradek_net::connection::ConnectionLimits;
use odradek_net::connection_quota::{ConnectionMaxima, ConnectionQuota};
use odradek_net::fair_queue::FairQueue;
use odradek_net::limit_warnings::LimitWarnings;
use odradek_net::listener::{Listener, ListenerSecurity};
use odradek_peers::PRIVATE_LISTENER;
use odradek_server::broker::Broker;
use odradek_server::dispatch::{self, Dispatcher};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::process::Process;
use super::sockets::ListenerSocket;
use crate::error::StartError;
use crate::{cluster_secret, listener_security};

pub(super) struct Listeners {
    pub(super) private: ListenerGroup,
    pub(super) clients: ListenerGroup,
}

/// Listeners that share limits, memory and threads.
pub(super) struct ListenerGroup {
    sockets: Vec<(ListenerSocket, ListenerSecurity)>,
    service: Arc<Dispatcher>,
    limits: Arc<ConnectionLimits>,
    quota: Arc<ConnectionQuota>,
    limit_warnings: Arc<LimitWarnings>,
    /// Threads that serve the connections.
    threads: Handle,
    /// Ends the listeners and their connections.
    stopping: CancellationToken,
}

impl Listeners {
    /// Reads the certificates and keys of all listeners, and starts the tasks that read them again. `requests` is the
    /// memory for requests of clients.
    pub(super) fn new(
        sockets: Vec<ListenerSocket>,
        process: &Process,
        broker: &Arc<Broker>,
        requests: Arc<Budget>,
    ) -> Result<Self, StartError> {
        let security = load_security(process, broker)?;
        let sockets = sockets.into_iter().map(|bound| {
            let security = security.get(&bound.name).cloned().unwrap_or_default();
            (bound, security)
        });
        let (private, clients) = sockets.partition(|(bound, _)| bound.name == PRIVATE_LISTENER);
        let service = Arc::new(Dispatcher::new(Arc::clone(broker)));
        // Other brokers have connections and memory of their own, which clients cannot exhaust.
        let number = |setting: &str| usize::try_from(broker.settings.number(setting)).unwrap_or(usize::MAX);
        let all =
            process.memory.max_connections(number("max.connections")).min(process.open_files.client_connections).max(1);
        let new = process.memory.new_connections.min(all);
        let spare = process.open_files.spare_connections();
        let for_clients = ConnectionMaxima { all, spare, new, per_address: number("max.connections.per.ip") };
        let for_brokers = ConnectionMaxima::of(process.open_files.broker_connections);
        let private_requests = Budget::new(process.memory.private_requests);
        let (threads, client_threads) = (process.runtime.clone(), process.client_runtime.clone());
        let (stopping, stopped) = (process.stopping.clone(), process.stopped.clone());
        Ok(Self {
            private: ListenerGroup::new(private, &service, for_brokers, private_requests, threads, stopped),
            clients: ListenerGroup::new(clients, &service, for_clients, requests, client_threads, stopping),
        })
    }
}

impl ListenerGroup {
    fn new(
        sockets: Vec<(ListenerSocket, ListenerSecurity)>,
        service: &Arc<Dispatcher>,
        connections: ConnectionMaxima,
        requests: Arc<Budget>,
        threads: Handle,
        stopping: CancellationToken,
    ) -> Self {
        let broker = service.broker();
        let limits = Arc::new(ConnectionLimits {
            max_request_bytes: broker.settings.number("socket.request.max.bytes") as usize,
            // A negative time means never. A century is long enough, and can still be added to an instant.
            idle: u64::try_from(broker.settings.number("connections.max.idle.ms"))
                .map_or(Duration::from_hours(100 * 365 * 24), Duration::from_millis),
            responses: Arc::clone(&broker.limits.reads),
            fair_queue: FairQueue::new(threads.metrics().num_workers()),
            ..ConnectionLimits::new(requests)
        });
        let quota = ConnectionQuota::new(connections);
        let service = Arc::clone(service);
        Self { sockets, service, limits, quota, limit_warnings: Arc::default(), threads, stopping }
    }

    /// Accepts connections. Returns the tasks of the listeners and of their connections.
    pub(super) fn open(self) -> Result<TaskTracker, StartError> {
        let tasks = TaskTracker::new();
        for (ListenerSocket { name, address, socket }, security) in self.sockets {
            let registered = socket.into_std().and_then(|socket| {
                // These threads also wait for the socket.
                let _context = self.threads.enter();
                TcpListener::from_std(socket)
            });
            let socket = registered.map_err(|error| StartError::Listen { name: name.clone(), address, error })?;
            let listener = Listener {
                security,
                name: name.into(),
                service: Arc::clone(&self.service),
                limits: Arc::clone(&self.limits),
                connections: Arc::clone(&self.quota),
                limit_warnings: Arc::clone(&self.limit_warnings),
                observer: Arc::clone(&self.service.broker().metrics) as _,
                tasks: tasks.clone(),
                stopping: self.stopping.clone(),
            };
            let accept = tasks.track_future(dispatch::serve(listener, socket));
            self.service.broker().platform.failure.spawn(&self.threads, "listener", accept);
        }
        Ok(tasks)
    }
}

/// The memory for requests of clients.
pub(super) fn request_budget(process: &Process) -> Arc<Budget> {
    let queued = process.config.settings.number("queued.max.request.bytes");
    // 0 is unlimited in Kafka, as negative values.
    Budget::new(usize::try_from(queued).ok().filter(|bytes| *bytes > 0).unwrap_or(process.memory.requests))
}

/// The certificates and keys of each listener, by name. Tasks read them again until the broker has stopped.
fn load_security(process: &Process, broker: &Broker) -> Result<BTreeMap<String, ListenerSecurity>, StartError> {
    let (config, disk, peers) = (&process.config, &process.disk, &broker.cluster.peers);
    let passwords = listener_security::password_checker(peers.identity());
    if let (Some(secret), Some(path)) = (&peers.identity().secret, config.cluster_secret_file.clone()) {
        let (secret, passwords, stopped) = (secret.clone(), Arc::clone(&passwords), process.stopped.clone());
        let secret = cluster_secret::keep_current(secret, passwords, Arc::clone(disk), path, stopped);
        process.spawn("cluster secret", secret);
    }
    let mut security = BTreeMap::new();
    for listener in &config.listeners {
        let loaded = listener_security::load(listener, config, &passwords, disk.as_ref())?;
        security.insert(listener.name.clone(), loaded.clone());
        let client = peers.tls().filter(|_| listener.name == PRIVATE_LISTENER).cloned();
        let (disk, metrics, stopped) = (Arc::clone(disk), Arc::clone(&broker.metrics), process.stopped.clone());
        let renewal = listener_security::keep_current(loaded, client, listener.clone(), disk, metrics, stopped);
        process.spawn("certificates", renewal);
    }
    Ok(security)
}
