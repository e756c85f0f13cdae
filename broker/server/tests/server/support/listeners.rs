// SPDX-License-Identifier: Apache-2.0
//! Listeners on free ports of this machine.
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use odradek_net::budget::Budget;
use odradek_net::connection::ConnectionLimits;
use odradek_net::connection_quota::{ConnectionMaxima, ConnectionQuota};
use odradek_net::listener::{ConnectionObserver, Listener, ListenerSecurity};
use odradek_net::{CloseReason, Service};
use odradek_server::broker::Broker;
use odradek_server::dispatch::Dispatcher;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Records why connections were closed.
#[derive(Default)]
pub(crate) struct Seen(pub(crate) Mutex<Vec<CloseReason>>);

impl ConnectionObserver for Seen {
    fn opened(&self, _listener: &str) {}
    fn closed(&self, _listener: &str, reason: CloseReason) {
        self.0.lock().unwrap().push(reason);
    }
}

/// The listener `test`, without TLS or SASL.
pub(crate) fn listener<S>(
    service: Arc<S>,
    limits: ConnectionLimits,
    max_connections: usize,
    observer: Arc<dyn ConnectionObserver>,
) -> Listener<S> {
    Listener {
        name: "test".into(),
        security: ListenerSecurity::default(),
        service,
        limits: Arc::new(limits),
        connections: ConnectionQuota::new(ConnectionMaxima::of(max_connections)),
        limit_warnings: Arc::default(),
        observer,
        tasks: TaskTracker::new(),
        stopping: CancellationToken::new(),
    }
}

/// A listener that passes its requests to the broker.
pub(crate) fn broker_listener(broker: &Arc<Broker>, requests: &Arc<Budget>) -> Listener<Dispatcher> {
    let (dispatcher, limits) = (Dispatcher::new(Arc::clone(broker)), ConnectionLimits::new(Arc::clone(requests)));
    listener(Arc::new(dispatcher), limits, 100, Arc::clone(&broker.metrics) as _)
}

/// Runs the listener as one of its own tasks, and returns its address.
pub(crate) async fn serve<S: Service>(listener: Listener<S>) -> SocketAddr {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, tasks) = (socket.local_addr().unwrap(), listener.tasks.clone());
    tasks.spawn(listener.run(socket));
    address
}
