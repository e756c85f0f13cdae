// SPDX-License-Identifier: Apache-2.0
//! Mutual authentication of brokers with the cluster secret.
//!
//! Each broker sends an HMAC over its own message and the other broker's random challenge, so the secret itself is
//! never sent and no proof can be replayed. This module must not depend on connections.
//!
//! Without TLS, an attacker who can modify packets between two brokers can impersonate either, since later messages are
//! neither encrypted nor signed. With TLS, a proof is bound to its connection, so it cannot be relayed on another one
//! (docs/decisions/0009-tls-between-brokers.md).
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use hmac::{Hmac, KeyInit as _, Mac as _};
use odradek_model::{BrokerId, BrokerIncarnation, ClusterId, DirectoryId};
use odradek_net::peer_auth::AuthenticatedPeer;
use odradek_platform::clock::Random;
use odradek_wire::private::AuthenticatePeerRequest;
use odradek_wire::{ErrorCode, Message as _, Text};
use parking_lot::RwLock;
use sha2::Sha256;
use uuid::Uuid;

/// Minimum length of the secret: 128 bits, too many to guess.
const MIN_SECRET_BYTES: usize = 16;

/// Domain separators of the two proofs, so that one can never serve as the other. Part of the protocol.
const REQUEST_PROOF: &[u8] = b"odradek: introduction, version 0";
const RESPONSE_PROOF: &[u8] = b"odradek: proof, version 0";
/// Domain separator of secrets that are derived from the cluster secret.
const DERIVED_SECRET: &[u8] = b"odradek: derived secret, version 0";

/// The secret that the brokers of a cluster share. Clones have the same replacement. `Debug` does not print it.
#[derive(Clone)]
pub struct ClusterSecret(Arc<RwLock<Box<[u8]>>>);

/// The secret is too short.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the cluster secret has {0} bytes, at least {MIN_SECRET_BYTES} are needed")]
pub struct ClusterSecretError(usize);

fn check_length(secret: &[u8]) -> Result<(), ClusterSecretError> {
    if secret.len() < MIN_SECRET_BYTES { Err(ClusterSecretError(secret.len())) } else { Ok(()) }
}

impl ClusterSecret {
    /// A secret of these bytes.
    ///
    /// # Errors
    /// Fails if the secret is shorter than `MIN_SECRET_BYTES`.
    pub fn new(bytes: &[u8]) -> Result<Self, ClusterSecretError> {
        check_length(bytes)?;
        Ok(Self(Arc::new(RwLock::new(bytes.into()))))
    }

    /// Replaces the secret for all later authentications. Returns whether it was another one.
    ///
    /// # Errors
    /// Fails if the secret is shorter than `MIN_SECRET_BYTES`.
    pub fn replace(&self, bytes: &[u8]) -> Result<bool, ClusterSecretError> {
        check_length(bytes)?;
        let mut secret = self.0.write();
        let is_new = **secret != *bytes;
        *secret = bytes.into();
        Ok(is_new)
    }

    /// A random secret, for brokers of one process.
    pub fn generate(random: &dyn Random) -> Self {
        Self(Arc::new(RwLock::new([random.bytes(), random.bytes()].concat().into())))
    }

    /// A secret for another purpose, from which this one cannot be computed.
    pub fn derive(&self, purpose: &str) -> Vec<u8> {
        self.hmac(DERIVED_SECRET, [purpose.as_bytes(), b""]).finalize().into_bytes().to_vec()
    }

    /// The HMAC over the parts. Each is preceded by its length, so that the boundaries are unambiguous.
    fn hmac(&self, kind: &[u8], parts: [&[u8]; 2]) -> Hmac<Sha256> {
        let secret = self.0.read();
        let mut mac = Hmac::<Sha256>::new_from_slice(&secret).expect("HMAC accepts keys of any length");
        for part in [kind].into_iter().chain(parts) {
            mac.update(&(part.len() as u64).to_be_bytes());
            mac.update(part);
        }
        mac
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret")
    }
}

/// The identity that this broker authenticates with.
#[derive(Debug, Clone)]
pub struct PeerIdentity {
    pub cluster_id: ClusterId,
    /// The broker and its process.
    pub broker: BrokerIncarnation,
    /// The id of the data folder.
    pub directory_id: DirectoryId,
    /// Without a secret the broker neither authenticates itself nor accepts other brokers: its cluster has no others.
    pub secret: Option<ClusterSecret>,
}

/// Why a broker was not authenticated: Kafka's error code, and a message for the log of that broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthError {
    pub code: ErrorCode,
    pub message: String,
}

impl PeerIdentity {
    /// The request that answers the other broker's challenge on a channel ([`PeerAuth::channel`]); `None` without a
    /// secret. `own_challenge` must be random.
    ///
    /// [`PeerAuth::channel`]: odradek_net::peer_auth::PeerAuth::channel
    pub(crate) fn auth_request(
        &self,
        intended: BrokerId,
        challenge: Uuid,
        own_challenge: Uuid,
        channel: &[u8],
    ) -> Option<AuthenticatePeerRequest> {
        let secret = self.secret.as_ref()?;
        let mut request = AuthenticatePeerRequest {
            cluster_id: self.cluster_id.as_str().into(),
            broker_id: self.broker.broker_id.0,
            incarnation: Text::from(&self.broker.incarnation),
            directory_id: self.directory_id.0,
            intended_broker_id: intended.0,
            challenge: own_challenge,
            proof: Bytes::new(),
        };
        let proof = secret.hmac(REQUEST_PROOF, [&[challenge.as_bytes(), channel].concat(), &without_proof(&request)?]);
        request.proof = Bytes::copy_from_slice(&proof.finalize().into_bytes());
        Some(request)
    }

    /// Verifies a request that answers `challenge` on a channel. Returns the sender and the proof for the response.
    ///
    /// # Errors
    /// Fails if this broker has no cluster secret, the proof is wrong, the request is meant for another cluster or
    /// broker, or the sender's identity is invalid or has this broker's id.
    pub fn verify_request(
        &self,
        request: &AuthenticatePeerRequest,
        challenge: Uuid,
        channel: &[u8],
    ) -> Result<(AuthenticatedPeer, Bytes), AuthError> {
        let reject = |code, message: String| Err(AuthError { code, message });
        let Some(secret) = &self.secret else {
            return reject(ErrorCode::SaslAuthenticationFailed, "this broker has no cluster secret".to_owned());
        };
        // The cluster is checked first: another cluster has another secret, so "wrong secret" would mislead.
        if request.cluster_id != self.cluster_id.as_str() {
            return reject(ErrorCode::InconsistentClusterId, format!("this is cluster {}", self.cluster_id));
        }
        let Some(covered) = without_proof(request) else {
            return reject(ErrorCode::InvalidRequest, "the request cannot be encoded again".to_owned());
        };
        let expected = secret.hmac(REQUEST_PROOF, [&[challenge.as_bytes(), channel].concat(), &covered]);
        // In constant time, so that the duration reveals nothing about the right proof.
        if expected.verify_slice(&request.proof).is_err() {
            return reject(
                ErrorCode::SaslAuthenticationFailed,
                "the proof does not match the cluster secret".to_owned(),
            );
        }
        let here = self.broker.broker_id;
        if request.intended_broker_id != here.0 {
            let message = format!("this is broker {here}, not {}", request.intended_broker_id);
            return reject(ErrorCode::InvalidRequest, message);
        }
        let Ok(broker) = format!("{}/{}", request.broker_id, request.incarnation).parse::<BrokerIncarnation>() else {
            return reject(ErrorCode::InvalidRequest, "invalid broker id or incarnation".to_owned());
        };
        if broker.broker_id == here {
            return reject(ErrorCode::InvalidRequest, format!("the request has the broker id of this broker, {here}"));
        }
        let proof = secret.hmac(RESPONSE_PROOF, [request.challenge.as_bytes(), &request.proof]);
        let directory_id = DirectoryId(request.directory_id);
        Ok((AuthenticatedPeer { broker, directory_id }, Bytes::copy_from_slice(&proof.finalize().into_bytes())))
    }

    /// Whether the response to `request` proves that the other broker knows the secret.
    pub(crate) fn verify_response(&self, request: &AuthenticatePeerRequest, proof: &[u8]) -> bool {
        self.secret.as_ref().is_some_and(|secret| {
            let expected = secret.hmac(RESPONSE_PROOF, [request.challenge.as_bytes(), &request.proof]);
            expected.verify_slice(proof).is_ok()
        })
    }
}

/// The bytes that the proof covers: the request with an empty proof.
fn without_proof(request: &AuthenticatePeerRequest) -> Option<Bytes> {
    AuthenticatePeerRequest { proof: Bytes::new(), ..request.clone() }.to_bytes(0).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(id: i32, cluster: &str, secret: &[u8]) -> PeerIdentity {
        PeerIdentity {
            cluster_id: ClusterId::new(cluster).unwrap(),
            broker: BrokerIncarnation { broker_id: BrokerId(id), incarnation: format!("process-{id}") },
            directory_id: DirectoryId(Uuid::from_u128(id as u128 + 1)),
            secret: Some(ClusterSecret::new(secret).unwrap()),
        }
    }

    const SECRET: &[u8] = b"sixteen bytes or more";

    #[test]
    fn both_brokers_authenticate_each_other() {
        let (one, two) = (identity(1, "c", SECRET), identity(2, "c", SECRET));
        let (challenge, own) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let request = one.auth_request(BrokerId(2), challenge, own, &[]).unwrap();
        let (sender, proof) = two.verify_request(&request, challenge, &[]).unwrap();
        assert_eq!(sender, AuthenticatedPeer { broker: one.broker.clone(), directory_id: one.directory_id });
        assert!(one.verify_response(&request, &proof));
        // Neither with another secret nor for another request.
        assert!(!identity(1, "c", b"another secret of length").verify_response(&request, &proof));
        let other = one.auth_request(BrokerId(2), challenge, Uuid::from_u128(3), &[]).unwrap();
        assert!(!one.verify_response(&other, &proof));
        assert!(!one.verify_response(&request, &request.proof), "a reflected proof is rejected");
        assert!(!one.verify_response(&request, &[]));
    }

    #[test]
    fn a_proof_is_valid_only_on_its_own_channel() {
        let (one, two) = (identity(1, "c", SECRET), identity(2, "c", SECRET));
        let challenge = Uuid::from_u128(1);
        let request = one.auth_request(BrokerId(2), challenge, Uuid::from_u128(2), &[7; 32]).unwrap();
        assert!(two.verify_request(&request, challenge, &[7; 32]).is_ok());
        for relayed in [&[8; 32][..], &[]] {
            let error = two.verify_request(&request, challenge, relayed).unwrap_err();
            assert_eq!(error.code, ErrorCode::SaslAuthenticationFailed);
        }
    }

    #[test]
    fn a_replaced_secret_applies_to_all_later_authentications() {
        let (one, two) = (identity(1, "c", SECRET), identity(2, "c", SECRET));
        let challenge = Uuid::from_u128(1);
        let request = || one.auth_request(BrokerId(2), challenge, challenge, &[]).unwrap();
        let verify = || two.verify_request(&request(), challenge, &[]);
        assert!(one.secret.clone().unwrap().replace(b"another secret of length").unwrap());
        assert!(verify().is_err());
        let secret = two.secret.clone().unwrap();
        assert!(secret.replace(b"another secret of length").unwrap());
        assert!(!secret.replace(b"another secret of length").unwrap());
        assert!(verify().is_ok());
    }

    #[test]
    fn each_invalid_request_has_its_own_error_code() {
        let two = identity(2, "c", SECRET);
        let challenge = Uuid::from_u128(1);
        let verify = |from: &PeerIdentity, intended: i32, change: fn(&mut AuthenticatePeerRequest)| {
            let mut request = from.auth_request(BrokerId(intended), challenge, Uuid::from_u128(2), &[]).unwrap();
            change(&mut request);
            two.verify_request(&request, challenge, &[]).map(|_| ()).map_err(|error| error.code)
        };
        let one = identity(1, "c", SECRET);
        assert_eq!(verify(&one, 2, |_| {}), Ok(()));
        assert_eq!(verify(&identity(1, "d", SECRET), 2, |_| {}), Err(ErrorCode::InconsistentClusterId));
        assert_eq!(verify(&one, 3, |_| {}), Err(ErrorCode::InvalidRequest));
        assert_eq!(verify(&two, 2, |_| {}), Err(ErrorCode::InvalidRequest));
        let wrong = ErrorCode::SaslAuthenticationFailed;
        assert_eq!(verify(&identity(1, "c", b"another secret of length"), 2, |_| {}), Err(wrong));
        // Every field is covered by the proof.
        let changes: [fn(&mut AuthenticatePeerRequest); 6] = [
            |request| request.broker_id = 3,
            |request| request.incarnation = "x".into(),
            |request| request.directory_id = Uuid::nil(),
            |request| request.intended_broker_id = 7,
            |request| request.challenge = Uuid::nil(),
            |request| request.proof = request.proof.slice(..31),
        ];
        for change in changes {
            assert_eq!(verify(&one, 2, change), Err(wrong));
        }
        let request = one.auth_request(BrokerId(2), challenge, Uuid::from_u128(2), &[]).unwrap();
        assert!(two.verify_request(&request, Uuid::from_u128(9), &[]).is_err(), "the proof was for another challenge");
        let alone = PeerIdentity { secret: None, ..two.clone() };
        assert_eq!(alone.verify_request(&request, challenge, &[]).unwrap_err().code, wrong);
        assert_eq!(alone.auth_request(BrokerId(1), challenge, challenge, &[]), None);
    }

    #[test]
    fn a_secret_has_a_minimum_length_and_is_not_printed() {
        assert_eq!(ClusterSecret::new(&[7; 15]).unwrap_err(), ClusterSecretError(15));
        assert_eq!(format!("{:?}", ClusterSecret::new(SECRET).unwrap()), "ClusterSecret");
    }
}
