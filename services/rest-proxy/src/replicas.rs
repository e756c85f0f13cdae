// SPDX-License-Identifier: Apache-2.0
//! Finds the other replicas of the proxy, and forwards requests to them.
//!
//! Receipts and stored instances can be forged, so they identify a replica only by a random id, and addresses come only
//! from the options. Credentials are sent to an address only if it has just answered with that id.
use std::collections::{HashMap, HashSet};
use std::fmt;
use std::net::SocketAddr;
use std::num::ParseIntError;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Request, Response, StatusCode};
use bytes::Bytes;
use futures::future::join_all;
use odradek_service::{PeerClient, PeerTls};
use tokio::net::lookup_host;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::account::Account;
use crate::error::ApiError;
use crate::limits::{Budget, MAX_RESPONSE_BYTES, PERMIT_TIMEOUT, SMALL_RESPONSE_BYTES};
use crate::options::Options;

/// Answers with the id of the replica, without a login.
pub(crate) const ID_PATH: &str = "/replica";
/// Has the id of the replica to which a request is forwarded. Another replica answers 421.
pub(crate) const REPLICA_HEADER: &str = "odradek-replica";
/// Identifies the response to a forwarded poll. In a request to [`ID_PATH`], it reports that this response was lost.
pub(crate) const DELIVERY_HEADER: &str = "odradek-delivery";
/// Time to resolve a name, and to get an id. It allows for one lost SYN, which is repeated after 1 s.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an answer is trusted. A new pod needs longer to start with the address of a deleted one.
const ANSWER_LIFETIME: Duration = Duration::from_secs(2);
/// Pause between two searches, so that forged ids cause at most 20 a second.
const SEARCH_PAUSE: Duration = Duration::from_millis(50);
/// How often a forwarded request checks that its replica still answers.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Addresses of one name that are asked; several times the replicas of a large installation.
const MAX_ADDRESSES: usize = 256;
/// Longer than any handler takes. Each request has a shorter timeout of its own.
const CLIENT_TIMEOUT: Duration = Duration::from_mins(10);

/// Identifies a process. A restarted replica has another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ReplicaId(pub(crate) u64);

impl fmt::Display for ReplicaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:016x}", self.0)
    }
}

impl FromStr for ReplicaId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

/// Why a forwarded request has no response.
#[derive(Clone, Debug)]
pub(crate) enum ForwardError {
    /// No replica answers with this id. The request was not executed.
    Gone,
    /// The replica has died or hangs, or there is no memory for its response. The request may have been executed.
    NoResponse,
    /// The cause is in this replica, and says nothing about the other one.
    Refused(ApiError),
}

#[derive(Clone, Debug)]
struct Located {
    /// Scheme, IP address and port.
    url: String,
    client: Arc<PeerClient>,
    answered: Instant,
}

#[derive(Debug, Default)]
struct Directory {
    replicas: HashMap<ReplicaId, Located>,
    /// The start of the last complete search.
    searched: Option<Instant>,
}

#[derive(Debug)]
pub(crate) struct Replicas {
    pub(crate) own: ReplicaId,
    directory: watch::Sender<Directory>,
    search_wanted: Arc<Notify>,
}

impl Replicas {
    /// Needs a runtime. Contacts no replica before a request needs one.
    pub(crate) fn start(options: &Options) -> Self {
        let mut id = [0; 8];
        aws_lc_rs::rand::fill(&mut id).expect("the system provides random numbers");
        let (directory, search_wanted) = (watch::Sender::default(), Arc::default());
        let hosts = options.peers.iter().map(|(name, port)| Host::new(name, *port, options.peer_tls.clone()));
        tokio::spawn(search_on_demand(hosts.collect(), directory.clone(), Arc::clone(&search_wanted)));
        Self { own: ReplicaId(u64::from_be_bytes(id)), directory, search_wanted }
    }

    /// `None` if a search that began after this call has not found it. So it waits for at most two searches.
    async fn locate(&self, id: ReplicaId) -> Option<Located> {
        let asked = Instant::now();
        let find = |directory: &Directory| {
            directory.replicas.get(&id).filter(|located| located.answered + ANSWER_LIFETIME > asked).cloned()
        };
        if let Some(located) = find(&self.directory.borrow()) {
            return Some(located);
        }
        self.search_wanted.notify_one();
        let mut changes = self.directory.subscribe();
        let directory = changes.wait_for(|directory| directory.searched >= Some(asked) || find(directory).is_some());
        find(&*directory.await.ok()?)
    }

    /// Sends a request with a relative URL, at most once. `wait` is the longest time that its handler takes. The body of the
    /// response counts for `account`.
    pub(crate) async fn forward(
        &self,
        to: ReplicaId,
        request: Request<Bytes>,
        account: &Account,
        wait: Duration,
    ) -> Result<Response<Bytes>, ForwardError> {
        let located = self.locate(to).await.ok_or(ForwardError::Gone)?;
        let silence = async {
            while self.locate(to).await.is_some() {
                sleep(CHECK_INTERVAL).await;
            }
            // A stopping replica closes its port before it sends its last responses.
            sleep(CHECK_INTERVAL).await;
        };
        let outcome = tokio::select! {
            biased;
            outcome = exchange(&located, request, account) => outcome,
            // Both replicas may wait for memory.
            _ = timeout(wait + 2 * PERMIT_TIMEOUT, silence) => Err(ForwardError::NoResponse),
        };
        if matches!(outcome, Err(ForwardError::Gone | ForwardError::NoResponse)) {
            self.directory.send_modify(|directory| drop(directory.replicas.remove(&to)));
        }
        outcome
    }
}

async fn exchange(
    located: &Located,
    mut request: Request<Bytes>,
    account: &Account,
) -> Result<Response<Bytes>, ForwardError> {
    let url = format!("{}{}", located.url, request.uri()).parse();
    *request.uri_mut() = url.map_err(|_| ForwardError::Refused(ApiError::new(414, "the URL is too long")))?;
    let client = located.client.pooled();
    client.check_url(request.uri()).map_err(|reason| ForwardError::Refused(ApiError::bad_request(reason)))?;
    // Also a GET is not repeatable: a poll moves the position.
    let pending = client.start(request, false).await;
    let pending =
        pending.map_err(|error| if error.was_sent() { ForwardError::NoResponse } else { ForwardError::Gone })?;
    let size = pending.length().map_or(MAX_RESPONSE_BYTES, |length| length as usize);
    // Not in the budget for responses: two replicas would each hold it, and wait for that of the other.
    let permit = account.acquire(Budget::Bodies, if size > SMALL_RESPONSE_BYTES { size } else { 0 }).await;
    // After a refusal the caller would poll on, and skip these records.
    let permit = permit.map_err(|_| ForwardError::NoResponse)?;
    let response = pending.read(size).await.map_err(|_| ForwardError::NoResponse)?;
    if response.status() == StatusCode::MISDIRECTED_REQUEST {
        return Err(ForwardError::Gone);
    }
    Ok(response.map(|body| permit.attach(body)))
}

async fn search_on_demand(mut hosts: Vec<Host>, directory: watch::Sender<Directory>, wanted: Arc<Notify>) {
    if hosts.is_empty() {
        wanted.notified().await;
        tracing::info!("a request names an earlier process or another replica; several replicas need --peers");
        wanted.notify_one();
    }
    loop {
        wanted.notified().await;
        let started = Instant::now();
        join_all(hosts.iter_mut().map(|host| host.search(&directory))).await;
        directory.send_modify(|directory| {
            directory.replicas.retain(|_, located| located.answered >= started);
            directory.searched = Some(started);
        });
        sleep(SEARCH_PAUSE).await;
    }
}

/// An entry of [`Options::peers`].
struct Host {
    name: String,
    port: u16,
    scheme: &'static str,
    client: Arc<PeerClient>,
    /// They stay while the name cannot be resolved.
    addresses: Vec<SocketAddr>,
    /// Those of the last search, so that each is logged once.
    failures: HashSet<String>,
}

impl Host {
    fn new(name: &str, port: u16, mut tls: Option<PeerTls>) -> Self {
        if let Some(tls) = &mut tls {
            tls.name.get_or_insert_with(|| name.to_owned());
        }
        let scheme = if tls.is_some() { "https" } else { "http" };
        let client = Arc::new(PeerClient::new(tls, CLIENT_TIMEOUT));
        Self { name: name.to_owned(), port, scheme, client, addresses: Vec::new(), failures: HashSet::new() }
    }

    async fn search(&mut self, directory: &watch::Sender<Directory>) {
        let mut failures = HashSet::new();
        match timeout(PROBE_TIMEOUT, lookup_host((self.name.clone(), self.port))).await {
            Ok(Ok(addresses)) => self.addresses = addresses.take(MAX_ADDRESSES).collect(),
            _ => failures.extend([format!("cannot resolve {}", self.name)]),
        }
        let outcomes = join_all(self.addresses.iter().map(|address| self.probe(*address, directory))).await;
        failures.extend(outcomes.into_iter().filter_map(Result::err));
        for error in failures.difference(&self.failures) {
            tracing::info!(error, "cannot reach a replica; no requests are forwarded to it");
        }
        self.failures = failures;
    }

    async fn probe(&self, address: SocketAddr, directory: &watch::Sender<Directory>) -> Result<(), String> {
        let url = format!("{}://{address}", self.scheme);
        let request = Request::get(format!("{url}{ID_PATH}")).body(Bytes::new()).map_err(|error| error.to_string())?;
        let response = timeout(PROBE_TIMEOUT, self.client.pooled().send(request, SMALL_RESPONSE_BYTES)).await;
        let response = response.map_err(|_| format!("{url} does not respond"))?.map_err(|error| error.to_string())?;
        let id = String::from_utf8_lossy(response.body()).parse().map_err(|_| format!("{url} is no REST proxy"))?;
        let located = Located { url, client: Arc::clone(&self.client), answered: Instant::now() };
        directory.send_modify(|directory| drop(directory.replicas.insert(id, located)));
        Ok(())
    }
}
