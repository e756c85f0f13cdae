// SPDX-License-Identifier: Apache-2.0
//! The accounts of the test cluster, and how clients log in.

use crate::connection::{Connection, TlsFiles, connect};
use crate::token_clients::TokenEndpoints;
use anyhow::{Context, Result, ensure};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use odradek_wire::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use odradek_wire::{ErrorCode, Message};
use parking_lot::Mutex;
use rustls::ClientConfig;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

/// An account with a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Account {
    /// Has no rights at all.
    Outsider,
    /// May write to [`PUBLIC_TOPIC`].
    Writer,
    /// May do everything with topics, groups and transactional ids whose names begin with [`OWN_PREFIX`], and read
    /// [`PUBLIC_TOPIC`].
    Member,
    /// The client that must not notice an attack. May do everything with names that begin with [`VICTIM_TOPIC`].
    Victim,
}

/// A topic with many partitions, to which [`Account::Writer`] may write.
pub(crate) const PUBLIC_TOPIC: &str = "public";
/// The victim's topic.
pub(crate) const VICTIM_TOPIC: &str = "victim";
/// The victim's consumer group.
pub(crate) const VICTIM_GROUP: &str = "victim";
/// The victim's share group. The number gives it the journal of [`VICTIM_GROUP`].
pub(crate) const VICTIM_QUEUE: &str = "victim-queue-41";
/// See [`Account::Member`].
pub(crate) const OWN_PREFIX: &str = "own-";
/// The password of all accounts. The cluster exists for one test, and only on the loopback address.
pub(crate) const PASSWORD: &str = "isolation-test-1";
/// Hash iterations of the passwords: the minimum, which clients get from Kafka's tools too.
pub(crate) const ITERATIONS: u32 = 4096;
const MECHANISM: &str = "SCRAM-SHA-512";

impl Account {
    pub(crate) const ALL: [Self; 4] = [Self::Outsider, Self::Writer, Self::Member, Self::Victim];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Outsider => "outsider",
            Self::Writer => "writer",
            Self::Member => "member",
            Self::Victim => "victim",
        }
    }

    /// The topic to which the account may write.
    pub(crate) fn topic(self) -> Option<&'static str> {
        match self {
            Self::Outsider | Self::Member => None,
            Self::Writer => Some(PUBLIC_TOPIC),
            Self::Victim => Some(VICTIM_TOPIC),
        }
    }
}

/// Where the cluster listens, and the files for its certificates.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Endpoints {
    /// SCRAM without TLS, so that attackers need little processor time.
    pub(crate) scram: SocketAddr,
    /// PLAIN over TLS.
    pub(crate) plain: SocketAddr,
    /// Client certificates.
    pub(crate) certificates: SocketAddr,
    /// Probes and metrics.
    pub(crate) http: SocketAddr,
    /// The authority, and the victim's certificate.
    pub(crate) files: TlsFiles,
    /// Only in the cases that need tokens.
    pub(crate) tokens: Option<TokenEndpoints>,
}

impl Endpoints {
    pub(crate) fn tokens(&self) -> Result<&TokenEndpoints> {
        self.tokens.as_ref().context("the broker has no listeners for tokens")
    }
}

/// Hashes a password (`Hi` in RFC 5802).
pub(crate) fn salted_password(password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    let mut salted = vec![0; digest::SHA512_OUTPUT_LEN];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

/// Clients hash their password once, like Java's.
fn cached_password(salt: &[u8], iterations: u32) -> Vec<u8> {
    static HASHED: Mutex<BTreeMap<Vec<u8>, Vec<u8>>> = Mutex::new(BTreeMap::new());
    let mut hashed = HASHED.lock();
    hashed.entry(salt.to_vec()).or_insert_with(|| salted_password(PASSWORD, salt, iterations)).clone()
}

fn sign(key: &[u8], text: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, key), text).as_ref().to_vec()
}

impl Connection {
    /// Connects to the SCRAM listener as this account.
    ///
    /// # Errors
    /// The broker refuses the client, or does not respond within `limit`, as for all functions below.
    pub(crate) fn scram(source: Ipv4Addr, address: SocketAddr, account: Account, limit: Duration) -> Result<Self> {
        let mut connection = Self::plain(connect(source, address, limit)?);
        connection.choose(MECHANISM)?;
        let nonce = "isolationtestnonce";
        let first = format!("n={},r={nonce}", account.name());
        let server = connection.token(format!("n,,{first}").into_bytes())?;
        let server = String::from_utf8(server)?;
        let field = |name: &str| {
            let value = server.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
            value.with_context(|| format!("no {name} in the broker's message"))
        };
        let (salt, iterations) = (BASE64.decode(field("s")?)?, field("i")?.parse()?);
        let key = sign(&cached_password(&salt, iterations), b"Client Key");
        let last = format!("c=biws,r={}", field("r")?);
        let signature =
            sign(digest::digest(&digest::SHA512, &key).as_ref(), format!("{first},{server},{last}").as_bytes());
        let proof: Vec<u8> = key.iter().zip(&signature).map(|(key, signature)| key ^ signature).collect();
        connection.token(format!("{last},p={}", BASE64.encode(proof)).into_bytes())?;
        Ok(connection)
    }

    /// Connects to the PLAIN listener, up to the point where the broker expects the password.
    pub(crate) fn before_password(
        source: Ipv4Addr,
        address: SocketAddr,
        tls: &Arc<ClientConfig>,
        limit: Duration,
    ) -> Result<Self> {
        let mut connection = Self::encrypted(connect(source, address, limit)?, tls)?;
        connection.choose("PLAIN")?;
        Ok(connection)
    }

    /// Sends the password of PLAIN, and waits for the result.
    pub(crate) fn password(&mut self, user: &str, password: &str) -> Result<()> {
        self.token(plain_token(user, password)).map(drop)
    }

    /// Sends the password of PLAIN without waiting for the result.
    pub(crate) fn send_password(&mut self, user: &str, password: &str) -> Result<()> {
        let request = SaslAuthenticateRequest { auth_bytes: plain_token(user, password).into() };
        self.send(&request, SaslAuthenticateRequest::MAX_VERSION)
    }

    /// Logs in with OAUTHBEARER.
    pub(crate) fn with_bearer_token(mut self, token: &str) -> Result<Self> {
        self.choose("OAUTHBEARER")?;
        let challenge = self.token(format!("n,,\u{1}auth=Bearer {token}\u{1}\u{1}").into_bytes())?;
        // The broker answers an invalid token with an error in JSON (RFC 7628).
        ensure!(challenge.is_empty(), "token rejected: {}", String::from_utf8_lossy(&challenge));
        Ok(self)
    }

    fn choose(&mut self, mechanism: &str) -> Result<()> {
        let request = SaslHandshakeRequest { mechanism: mechanism.into() };
        let response = self.call(&request, SaslHandshakeRequest::MAX_VERSION)?;
        ensure!(response.error_code == 0, "the broker offers {:?}", response.mechanisms);
        Ok(())
    }

    fn token(&mut self, token: Vec<u8>) -> Result<Vec<u8>> {
        let request = SaslAuthenticateRequest { auth_bytes: token.into() };
        let response = self.call(&request, SaslAuthenticateRequest::MAX_VERSION)?;
        let error = ErrorCode::from_code(response.error_code);
        ensure!(error == Some(ErrorCode::None), "login refused: {error:?} {:?}", response.error_message);
        Ok(response.auth_bytes.to_vec())
    }
}

fn plain_token(user: &str, password: &str) -> Vec<u8> {
    format!("\0{user}\0{password}").into_bytes()
}
