// SPDX-License-Identifier: Apache-2.0
//! Attacks on the listeners for people and pods: tokens that are expensive to check or to keep, and unfinished posts to `/token`.

use super::large_state::STEP_TIMEOUT;
use super::logged_in::{self, Login};
use super::{COUNTERS, Counters, Start, repeat_in_threads};
use crate::accounts::Endpoints;
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::requests::encoded_requests;
use crate::token_clients::token_post;
use crate::victim::request_versions;
use anyhow::{Result, ensure};
use odradek_harness::tokens::{SigningKey, TokenProvider};
use odradek_wire::ApiKey;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

/// The most groups that a token may have. Their names together almost reach the limit of 32 KiB.
const GROUPS: usize = 256;
const GROUP_NAME_BYTES: usize = 120;
/// The most ACLs that one request can create.
const GROUP_ACLS: usize = 10_000;
/// Half of them have an ACL, which is half of the users that a Cluster can have.
const SERVICE_ACCOUNTS: usize = 10_000;
/// More than a cache of rejected ids would plausibly hold.
const UNKNOWN_KEYS: usize = 5_000;
/// More than the broker has threads for logins on any usual machine.
const THREADS: usize = 16;
/// The connections that each thread keeps open. All threads together have twice the 1,024 that may wait for their login.
const HELD_CONNECTIONS: usize = 128;
/// Because of unknown keys, each of the two listeners may ask the provider once in this time.
const KEY_REQUEST_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum TokenAttack {
    /// Logins with the largest token, and the most expensive Metadata requests, while each group has many ACLs.
    ManyGroups,
    /// Tokens that each name another key, which the provider does not have.
    UnknownKeys,
    /// Logins of all ServiceAccounts of a namespace in turn.
    ManyServiceAccounts,
    /// Posts to `/token` that continue with one byte at a time.
    SlowPosts,
}

/// The provider during an attack.
pub(crate) struct WatchedProvider {
    provider: Arc<TokenProvider>,
    earlier_requests: u64,
    begun: Instant,
}

impl WatchedProvider {
    /// The attacker must not make the broker flood the provider.
    pub(crate) fn check(&self) -> Result<()> {
        let requests = self.provider.key_requests.load(Ordering::Relaxed) - self.earlier_requests;
        let limit = 2 * (1 + self.begun.elapsed().as_secs() / KEY_REQUEST_INTERVAL.as_secs());
        ensure!(requests <= limit, "the broker has fetched the provider's keys {requests} times, at most {limit}");
        Ok(())
    }
}

impl TokenAttack {
    pub(crate) const ALL: [(&str, Self); 4] = [
        ("many-groups", Self::ManyGroups),
        ("unknown-keys", Self::UnknownKeys),
        ("many-service-accounts", Self::ManyServiceAccounts),
        ("slow-posts", Self::SlowPosts),
    ];

    /// Gives the broker its listeners and ACLs, and the attacker its tokens.
    pub(crate) fn configure(self, cluster: &mut Cluster) -> Result<WatchedProvider> {
        let provider = cluster.add_token_listeners(|provider| self.sign_tokens(provider))?;
        match self {
            Self::ManyGroups => cluster.allow_prefixes(
                (0..GROUP_ACLS).map(|number| (format!("Group:{}", group(number % GROUPS)), format!("{number:x}"))),
            )?,
            Self::ManyServiceAccounts => cluster.allow_prefixes(
                (0..SERVICE_ACCOUNTS).step_by(2).map(|number| (format!("User:{}", pod(number)), format!("{number}-"))),
            )?,
            Self::UnknownKeys | Self::SlowPosts => {}
        }
        let earlier_requests = provider.key_requests.load(Ordering::Relaxed);
        Ok(WatchedProvider { provider, earlier_requests, begun: Instant::now() })
    }

    fn sign_tokens(self, provider: &TokenProvider) -> Result<Vec<String>> {
        let of_pod = |number| provider.token_with(&json!({"sub": pod(number)}));
        match self {
            Self::ManyGroups => {
                let groups: Vec<String> = (0..GROUPS).map(group).collect();
                Ok(vec![provider.token_with(&json!({"sub": "mallory", "groups": groups}))?])
            }
            Self::UnknownKeys => (0..UNKNOWN_KEYS)
                .map(|number| provider.token_signed_by(&SigningKey::ed25519(&format!("key-{number}"))?, "kafka"))
                .collect(),
            Self::ManyServiceAccounts => (0..SERVICE_ACCOUNTS).map(of_pod).collect(),
            Self::SlowPosts => Ok(vec![of_pod(0)?]),
        }
    }
}

/// The names differ only at their ends, so that each comparison reads them completely.
fn group(number: usize) -> String {
    format!("{number:0GROUP_NAME_BYTES$}")
}

fn pod(number: usize) -> String {
    format!("system:serviceaccount:tenant:app-{number}")
}

/// See [`super::Attack::Tokens`].
pub(super) fn send(sources: Vec<Ipv4Addr>, attack: TokenAttack) -> Result<Start> {
    if attack != TokenAttack::ManyGroups {
        return Ok(Box::new(move |endpoints, has_effect| open_connections(attack, endpoints, &has_effect)));
    }
    let send_requests = logged_in::send_requests(sources, Login::Token, encoded_requests(ApiKey::Metadata, None)?);
    Ok(Box::new(move |endpoints, has_effect| {
        Ok(open_connections(attack, endpoints, &has_effect)? + send_requests(endpoints, has_effect)?)
    }))
}

/// Each thread opens one connection after another, and closes its oldest ones.
fn open_connections(attack: TokenAttack, endpoints: &Endpoints, has_effect: &Sender<()>) -> Result<usize> {
    let (tokens, tls) = (endpoints.tokens()?.clone(), endpoints.files.load()?);
    repeat_in_threads(THREADS, has_effect, move |number, held: &mut VecDeque<Connection>| {
        let token = &tokens.attackers[number % tokens.attackers.len()];
        let is_even = number.is_multiple_of(2);
        Counters::add(&COUNTERS.requests, 1);
        let connection = match attack {
            TokenAttack::ManyGroups => Some(tokens.log_in_person(token, STEP_TIMEOUT)?),
            TokenAttack::UnknownKeys if is_even => tokens.log_in_person(token, STEP_TIMEOUT).ok(),
            TokenAttack::ManyServiceAccounts if is_even => {
                let mut connection = tokens.log_in_pod(token, &tls, STEP_TIMEOUT)?;
                request_versions(&mut connection)?;
                Some(connection)
            }
            // The broker rejects these, for their keys or because no ACL names them.
            TokenAttack::UnknownKeys | TokenAttack::ManyServiceAccounts => {
                tokens.log_in_pod(token, &tls, STEP_TIMEOUT).ok()
            }
            TokenAttack::SlowPosts => {
                held.retain_mut(|connection| connection.write_bytes(b"A").is_ok());
                // The bytes of all later rounds fit into the first header or into the body, without completing the request.
                let post = token_post(token);
                let end = if is_even { "POST /token HTTP/1.1\r\nHost: b".len() } else { post.len() - token.len() };
                let mut connection = tokens.connect_pod(&tls, STEP_TIMEOUT)?;
                connection.write_bytes(&post.as_bytes()[..end])?;
                Some(connection)
            }
        };
        Counters::add(&COUNTERS.connections, 1);
        held.extend(connection);
        if held.len() > HELD_CONNECTIONS {
            held.pop_front();
        }
        Ok(number >= THREADS * HELD_CONNECTIONS)
    })
}
