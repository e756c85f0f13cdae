// SPDX-License-Identifier: Apache-2.0
//! The parts of a running instance that all requests share.

use std::sync::Arc;

use futures::future::BoxFuture;
use odradek_service::{Limit, Size};
use tokio::sync::{oneshot, watch};

use crate::audit::Audit;
use crate::brokers::Brokers;
use crate::election::{self, Election};
use crate::forwarding::Forwarder;
use crate::log::{self, Log};
use crate::options::Options;
use crate::workers::Workers;
use crate::writer::{MAX_WRITES, Writer};

/// What all waiting requests keep besides their bodies: a parsed request and a command for each large body.
const MAX_HELD_BYTES: usize = 32 << 20;
/// Requests that visit all subjects, at the same time. Each takes up to 1 KB for a subject.
const MAX_LISTS: usize = 4;

pub(crate) struct Instance {
    pub(crate) group: String,
    pub(crate) log: Arc<Log>,
    pub(crate) writer: Writer,
    pub(crate) writes: Limit,
    pub(crate) held: Limit,
    pub(crate) lists: Limit,
    pub(crate) forwarder: Forwarder,
    pub(crate) workers: Workers,
    pub(crate) audit: Audit,
}

impl Instance {
    /// Starts the tasks. The returned future leaves the group.
    pub(crate) fn start(options: &Options, workers: Workers, audit: Audit) -> (Arc<Self>, BoxFuture<'static, ()>) {
        let Options { cluster, topic, group, peers, .. } = options;
        let log = log::start(topic.clone(), cluster);
        let brokers = || Brokers::new(cluster.clone());
        let identity = peers.as_ref().map(election::identity);
        let own_url = identity.as_ref().and_then(election::url_of);
        let ((results, elected), (stop, stopped)) = (watch::channel(None), oneshot::channel());
        let election = identity.map(|identity| {
            tokio::spawn(Election::new(Arc::clone(&log), brokers(), group.clone(), identity, results).run(stopped))
        });
        let leave = async move {
            drop(stop);
            if let Some(election) = election {
                let _ = election.await;
            }
        };
        let writer = Writer::start(Arc::clone(&log), brokers(), group.clone(), own_url.clone(), elected.clone());
        let forwarder = Forwarder::new(Arc::clone(&log), own_url, elected, peers.clone().and_then(|peers| peers.tls));
        let writes = Limit::new("registry", "writes", Size::Count(MAX_WRITES));
        let held = Limit::new("registry", "waiting schemas", Size::Bytes(MAX_HELD_BYTES));
        let lists = Limit::new("registry", "lists", Size::Count(MAX_LISTS));
        let instance = Self { group: group.clone(), log, writer, writes, held, lists, forwarder, workers, audit };
        (Arc::new(instance), Box::pin(leave))
    }
}
