// SPDX-License-Identifier: Apache-2.0
//! Verifies the tokens (JWT) of an OAuth provider, with the rules of Kafka's `BrokerJwtValidator` (KIP-768).

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::sync::Arc;

use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use odradek_model::Planted;
use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use thiserror::Error;

use super::{Claims, IdentityClaims, TokenIdentity, oauthbearer};
use crate::planted::PlantedBug;
use crate::service_account;

/// Maximum size of a key set. The largest public ones are some 20 KB.
const MAX_KEY_SET_BYTES: usize = 1024 * 1024;

/// Algorithms with public keys. With HMAC, the key that verifies a token can also sign one.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// Which tokens are accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TokenSettings {
    /// `sasl.oauthbearer.expected.issuer`: the claim `iss` of all tokens.
    pub expected_issuer: Option<String>,
    /// `sasl.oauthbearer.allow.unverified.issuer`: whether every issuer is accepted if none is expected.
    pub allow_unverified_issuer: bool,
    /// `sasl.oauthbearer.expected.audience`: one of them is in the claim `aud` of each token.
    pub expected_audience: Vec<String>,
    /// `sasl.oauthbearer.allow.unverified.audience`: whether every audience is accepted if none is expected.
    pub allow_unverified_audience: bool,
    /// `sasl.oauthbearer.clock.skew.seconds`: how much the clocks of provider and broker may differ.
    pub clock_skew_seconds: u32,
    /// The claims with the user's name (`sasl.oauthbearer.sub.claim.name`) and with the groups.
    pub identity: IdentityClaims,
    /// `sasl.oauthbearer.scope.claim.name`: the claim with the scopes.
    pub scope_claim: String,
    /// Whether only the short-lived tokens of Kubernetes' ServiceAccounts are accepted. Their issuer need not be set, since it
    /// comes with the keys ([`TokenVerifier::replace_provider`]).
    pub is_for_service_accounts: bool,
}

/// Kafka's defaults. They are refused until issuer and audience are set.
impl Default for TokenSettings {
    fn default() -> Self {
        Self {
            expected_issuer: None,
            allow_unverified_issuer: false,
            expected_audience: Vec::new(),
            allow_unverified_audience: false,
            clock_skew_seconds: 30,
            identity: IdentityClaims::default(),
            scope_claim: "scope".to_owned(),
            is_for_service_accounts: false,
        }
    }
}

/// Why the settings are refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidTokenSettings {
    /// Tokens of other providers would be accepted.
    #[error("sasl.oauthbearer.expected.issuer is not set; or set sasl.oauthbearer.allow.unverified.issuer=true")]
    NoIssuer,
    /// Tokens for other services would be accepted.
    #[error("sasl.oauthbearer.expected.audience is not set; or set sasl.oauthbearer.allow.unverified.audience=true")]
    NoAudience,
    /// The name of a claim is empty.
    #[error("the name of a claim is empty")]
    EmptyClaimName,
}

/// Why a key set is refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidTokenKeys {
    /// Larger than 1 MiB.
    #[error("the key set has {0} bytes; the maximum is {MAX_KEY_SET_BYTES}")]
    TooLarge(usize),
    /// Not a JSON Web Key Set.
    #[error("the file is not a JSON Web Key Set")]
    Malformed,
    /// No key can verify signatures.
    #[error("the key set has no public key for signatures")]
    NoKeys,
}

/// A key of the provider.
struct TokenKey {
    id: Option<String>,
    /// The only algorithm that the key is for, if the provider names one.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

/// What the verifier has learned from the provider.
#[derive(Default)]
struct Provider {
    keys: Vec<TokenKey>,
    /// Only if the settings have none.
    issuer: Option<String>,
}

#[derive(Debug)]
pub(super) struct VerifiedToken {
    pub(super) user: String,
    pub(super) identity: TokenIdentity,
    pub(super) expires_at_ms: i64,
}

impl VerifiedToken {
    /// Whether a client may ask for this identity. Clients do not know which claim the broker uses, and may send `sub`.
    pub(super) fn is_known_as(&self, name: &str) -> bool {
        self.user == name || self.identity.subject.as_deref() == Some(name)
    }
}

/// Lets the connections with the same groups share them, since a list may be half as large as the rest of a connection.
#[derive(Default)]
struct SharedGroups {
    lists: BTreeSet<Arc<[String]>>,
    /// The number of lists at which those without a connection are removed. So at most half of them are unused.
    cleanup_at: usize,
}

impl SharedGroups {
    fn share(&mut self, groups: &mut Arc<[String]>) {
        if let Some(shared) = self.lists.get(groups) {
            *groups = Arc::clone(shared);
            return;
        }
        if self.lists.len() >= self.cleanup_at {
            self.lists.retain(|list| Arc::strong_count(list) > 1);
            self.cleanup_at = 2 * self.lists.len();
        }
        self.lists.insert(Arc::clone(groups));
    }
}

/// Verifies the tokens of an OAuth provider. Refuses all of them until it has keys.
pub struct TokenVerifier {
    settings: TokenSettings,
    provider: RwLock<Arc<Provider>>,
    groups: Mutex<SharedGroups>,
    planted: Planted<PlantedBug>,
}

impl TokenVerifier {
    /// A verifier without keys.
    ///
    /// # Errors
    /// Fails if the issuer or the audience is neither set nor allowed to stay unverified, or if the name of a claim is
    /// empty.
    pub fn new(settings: TokenSettings) -> Result<Self, InvalidTokenSettings> {
        if settings.expected_issuer.is_none() && !settings.allow_unverified_issuer && !settings.is_for_service_accounts
        {
            return Err(InvalidTokenSettings::NoIssuer);
        }
        if settings.expected_audience.is_empty() && !settings.allow_unverified_audience {
            return Err(InvalidTokenSettings::NoAudience);
        }
        if settings.scope_claim.trim().is_empty() {
            return Err(InvalidTokenSettings::EmptyClaimName);
        }
        Ok(Self { settings, provider: RwLock::default(), groups: Mutex::default(), planted: Planted::default() })
    }

    /// Whether the tokens belong to Kubernetes' ServiceAccounts.
    pub fn is_for_service_accounts(&self) -> bool {
        self.settings.is_for_service_accounts
    }

    /// Replaces all keys by those of a JSON Web Key Set (RFC 7517). Ignores keys for other purposes. Returns the number
    /// of keys.
    ///
    /// # Errors
    /// Fails if the key set is too large, is malformed, or contains no usable key. The current keys remain in use.
    pub fn replace_keys(&self, key_set: &[u8]) -> Result<usize, InvalidTokenKeys> {
        self.replace_provider(key_set, None)
    }

    /// Like [`Self::replace_keys`], and also replaces the issuer that the API server has named.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::replace_keys`].
    pub fn replace_provider(&self, key_set: &[u8], issuer: Option<String>) -> Result<usize, InvalidTokenKeys> {
        if key_set.len() > MAX_KEY_SET_BYTES {
            return Err(InvalidTokenKeys::TooLarge(key_set.len()));
        }
        let key_set: Value = serde_json::from_slice(key_set).map_err(|_| InvalidTokenKeys::Malformed)?;
        let keys = key_set.get("keys").and_then(Value::as_array).ok_or(InvalidTokenKeys::Malformed)?;
        let keys: Vec<_> = keys.iter().filter_map(TokenKey::parse).collect();
        let count = keys.len();
        if count == 0 {
            return Err(InvalidTokenKeys::NoKeys);
        }
        *self.provider.write() = Arc::new(Provider { keys, issuer });
        Ok(count)
    }

    /// Whether the key for the token in a client's message is known. True if there is no such key, since the message is
    /// malformed.
    pub fn has_key_for(&self, message: &[u8]) -> bool {
        let header = oauthbearer::parse(message).ok().and_then(|parsed| jsonwebtoken::decode_header(parsed.token).ok());
        let provider = self.provider.read();
        header.is_none_or(|header| provider.keys.iter().any(|key| key.suits(&header)))
    }

    /// Verifies signature, issuer, audience and times.
    ///
    /// # Errors
    /// Returns the reason as text if the token is malformed, uses an unsupported algorithm or extension, or does not
    /// match exactly one key, or if its signature or a claim is invalid.
    pub(super) fn verify(&self, token: &str, now_ms: i64) -> Result<VerifiedToken, String> {
        let header = jsonwebtoken::decode_header(token).map_err(|error| format!("malformed OAuth token: {error}"))?;
        if !ALGORITHMS.contains(&header.alg) {
            return Err(format!("OAuth token with the algorithm {:?}, which has no public keys", header.alg));
        }
        if header.crit.is_some() {
            return Err("OAuth token with critical extensions".to_owned());
        }
        let provider = Arc::clone(&self.provider.read());
        let mut suitable = provider.keys.iter().filter(|key| key.suits(&header));
        let Some(key) = suitable.next() else {
            return Err(format!("no key {:?} for the OAuth token", header.kid.unwrap_or_default()));
        };
        if suitable.next().is_some() {
            return Err("several keys for the OAuth token".to_owned());
        }
        // Only the signature: the library reads the clock to check the times.
        let mut validation = Validation::new(header.alg);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        let token = jsonwebtoken::decode::<Claims>(token, &key.key, &validation)
            .map_err(|error| format!("invalid OAuth token: {error}"))?;
        let expires_at_ms = self.settings.check(&token.claims, provider.issuer.as_deref(), now_ms, self.planted)?;
        let (user, mut identity) = self.settings.identity.identify(&token.claims)?;
        self.groups.lock().share(&mut identity.groups);
        Ok(VerifiedToken { user, identity, expires_at_ms })
    }
}

impl TokenKey {
    /// `None` for keys that do not verify signatures.
    fn parse(key: &Value) -> Option<Self> {
        let key: Jwk = serde_json::from_value(key.clone()).ok()?;
        if matches!(key.algorithm, AlgorithmParameters::OctetKey(_))
            || !matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature))
        {
            return None;
        }
        let algorithm = match key.common.key_algorithm {
            None => None,
            Some(algorithm) => Some(Algorithm::try_from(algorithm).ok()?),
        };
        Some(Self { algorithm, key: DecodingKey::from_jwk(&key).ok()?, id: key.common.key_id })
    }

    fn suits(&self, header: &jsonwebtoken::Header) -> bool {
        self.key.family() == header.alg.family()
            && self.algorithm.is_none_or(|algorithm| algorithm == header.alg)
            && (header.kid.is_none() || self.id == header.kid)
    }
}

impl TokenSettings {
    /// Returns when the token expires.
    fn check(
        &self,
        claims: &Claims,
        named_issuer: Option<&str>,
        now_ms: i64,
        planted: Planted<PlantedBug>,
    ) -> Result<i64, String> {
        let skew_ms = i64::from(self.clock_skew_seconds) * 1000;
        let time = |name| match claims.get(name) {
            None => Ok(None),
            Some(time) => milliseconds(time).map(Some).ok_or_else(|| format!("OAuth token with a malformed {name}")),
        };
        let expires_at_ms = time("exp")?.ok_or("OAuth token without an expiry")?;
        let issued_at_ms = time("iat")?.ok_or("OAuth token without its time of issue")?;
        if expires_at_ms.saturating_add(skew_ms) <= now_ms {
            return Err("expired OAuth token".to_owned());
        }
        if expires_at_ms < issued_at_ms {
            return Err("OAuth token that expires before its issue".to_owned());
        }
        if time("nbf")?.is_some_and(|not_before| not_before.saturating_sub(skew_ms) > now_ms) {
            return Err("OAuth token that is not valid yet".to_owned());
        }
        let issuer = self.expected_issuer.as_deref().or(named_issuer);
        if !issuer.map_or(self.allow_unverified_issuer, |issuer| claims.get("iss").is_some_and(|given| given == issuer))
        {
            return Err("OAuth token of another issuer".to_owned());
        }
        if self.is_for_service_accounts {
            let subject = claims.get("sub").and_then(Value::as_str).unwrap_or_default();
            if !subject.starts_with(service_account::PREFIX) {
                return Err("token that does not belong to a ServiceAccount".to_owned());
            }
            if (expires_at_ms - issued_at_ms.min(now_ms + skew_ms)) / 1000 > service_account::MAX_TOKEN_SECONDS {
                return Err(format!(
                    "token of {subject:?} that is valid for more than two days; set expirationSeconds: 86400"
                ));
            }
        }
        let audience = claims.get("aud").and_then(strings).unwrap_or_default();
        if !self.expected_audience.is_empty()
            && !planted.has(PlantedBug::AudienceNotChecked)
            && !audience.iter().any(|given| self.expected_audience.iter().any(|expected| expected == given))
        {
            return Err("OAuth token for another audience".to_owned());
        }
        let scopes = claims.get(&self.scope_claim).map_or(Some(Vec::new()), strings);
        let mut distinct = HashSet::new();
        if !scopes
            .is_some_and(|scopes| scopes.iter().all(|scope| !scope.trim().is_empty() && distinct.insert(scope.trim())))
        {
            return Err("OAuth token with malformed scopes".to_owned());
        }
        Ok(expires_at_ms)
    }
}

/// A time in seconds since 1970, with or without fraction, in milliseconds.
fn milliseconds(seconds: &Value) -> Option<i64> {
    let whole = seconds.as_i64().or_else(|| seconds.as_f64().map(|seconds| seconds as i64))?;
    whole.checked_mul(1000).filter(|time| *time >= 0)
}

/// A string, or all of several strings.
fn strings(value: &Value) -> Option<Vec<&str>> {
    match value {
        Value::String(one) => Some(vec![one]),
        Value::Array(several) => several.iter().map(Value::as_str).collect(),
        _ => None,
    }
}

/// Without keys.
impl fmt::Debug for TokenVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenVerifier").field("settings", &self.settings).finish_non_exhaustive()
    }
}
