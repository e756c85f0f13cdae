// SPDX-License-Identifier: Apache-2.0
//! Discovers brokers by asking each of a list of addresses which broker listens there. This module must not depend on
//! where the addresses come from.
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::BrokerId;
use odradek_wire::client::tls::TlsClient;
use odradek_wire::client::{ClientOptions, ClientStream, Connection};
use odradek_wire::private::ChallengeRequest;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Peers;
use super::lane::MAX_AUTH_RESPONSE_SIZE;

/// Timeout for the answer of one address: a few round trips. The address of a pod that has ended never answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of addresses that are asked: five times the largest cluster.
const MAX_ADDRESSES: usize = 1000;

impl Peers {
    /// Asks each address which broker is there. Returns the brokers, perhaps including this one. Until
    /// [`Self::forget_discovered`], connections to a broker try this address too, besides the registered one.
    pub async fn discover(&self, addresses: impl IntoIterator<Item = SocketAddr>) -> BTreeSet<BrokerId> {
        let mut asked = JoinSet::new();
        for address in addresses.into_iter().take(MAX_ADDRESSES) {
            let tls = self.tls.clone();
            asked
                .spawn(timeout(ANSWER_TIMEOUT, async move { ask(address, tls).await.map(|broker| (broker, address)) }));
        }
        let mut found = BTreeSet::new();
        while let Some(answer) = asked.join_next().await {
            let Ok(Ok(Some((broker, address)))) = answer else { continue };
            found.insert(broker);
            let mut discovered = self.discovered.write();
            discovered.insert(broker, (address.ip().to_string(), address.port()));
        }
        found
    }

    /// Forgets the discovered addresses, once the registrations have those of all brokers.
    pub fn forget_discovered(&self) {
        self.discovered.write().clear();
    }
}

/// The broker at the address; `None` if there is none.
async fn ask(address: SocketAddr, tls: Option<Arc<TlsClient>>) -> Option<BrokerId> {
    let connect = || async { TcpStream::connect(address).await.ok() };
    if let Some(tls) = tls {
        let encrypted = async { ask_on(tls.connect(connect().await?).await.ok()?.0).await };
        let answer = encrypted.await;
        if answer.is_some() || !tls.allows_plaintext {
            return answer;
        }
    }
    ask_on(connect().await?.into()).await
}

async fn ask_on(stream: ClientStream) -> Option<BrokerId> {
    let mut connection = Connection::from_stream(stream, ClientOptions::default()).await.ok()?;
    let response = connection.call_peer(&ChallengeRequest {}, ANSWER_TIMEOUT, MAX_AUTH_RESPONSE_SIZE).await.ok()?;
    Some(BrokerId(response.broker_id))
}
