// SPDX-License-Identifier: Apache-2.0
//! The server's side of SCRAM (RFC 5802), with Kafka's restrictions (`ScramSaslServer`): no channel binding, and no
//! delegation tokens.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::{ScramCredential, ScramCredentials, ScramMechanism};

/// A challenge that the client has to answer.
pub(super) struct ScramChallenge {
    mechanism: ScramMechanism,
    user: String,
    credential: ScramCredential,
    is_known: bool,
    /// The start of the client's first message, which the client repeats.
    gs2_header: String,
    client_first_bare: String,
    /// The nonces of client and server.
    nonce: String,
    server_first: String,
}

impl ScramChallenge {
    /// The challenge after the client's first message, e.g. `n,,n=alice,r=rOprNGfwEbeRWgbNEkqO`. An unknown user gets
    /// one too.
    ///
    /// # Errors
    /// Fails if the message is malformed or not supported.
    pub(super) fn new(
        mechanism: ScramMechanism,
        message: &[u8],
        server_nonce: &str,
        users: &dyn ScramCredentials,
    ) -> Result<Self, String> {
        let message = text(message)?;
        let rest = message.strip_prefix("n,").ok_or("SCRAM with channel binding, which is not supported")?;
        let (authorization_id, bare) = rest.split_once(',').ok_or("malformed first SCRAM message")?;
        let mut attributes = bare.split(',');
        let user = attributes.next().and_then(|name| unescape(name.strip_prefix("n=")?));
        let client_nonce = attributes.next().and_then(|nonce| nonce.strip_prefix("r="));
        let (Some(user), Some(client_nonce)) = (user, client_nonce) else {
            return Err("malformed first SCRAM message".to_owned());
        };
        if client_nonce.is_empty() || !client_nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("malformed SCRAM nonce".to_owned());
        }
        for extension in attributes {
            match extension.split_once('=') {
                Some((name, value)) if is_name(name) && !value.is_empty() => {
                    if name == "tokenauth" && value.eq_ignore_ascii_case("true") {
                        return Err("delegation tokens are not supported".to_owned());
                    }
                }
                _ => return Err("malformed SCRAM extension".to_owned()),
            }
        }
        ScramCredential::check_user(&user).map_err(|error| error.to_string())?;
        if !authorization_id.is_empty()
            && authorization_id.strip_prefix("a=").and_then(unescape).as_ref() != Some(&user)
        {
            return Err(format!("user {user:?} asked for another identity"));
        }
        let found = users.credential(&user, mechanism);
        let is_known = found.is_some();
        // Computed for every user, so that the time does not depend on whether the user exists.
        let unknown = users.password_checker().unknown_user(&user, mechanism, users.usual_iterations());
        let credential = found.unwrap_or(unknown);
        let nonce = format!("{client_nonce}{server_nonce}");
        let server_first = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        Ok(Self {
            mechanism,
            user,
            credential,
            is_known,
            gs2_header: format!("n,{authorization_id},"),
            client_first_bare: bare.to_owned(),
            nonce,
            server_first,
        })
    }

    pub(super) fn user(&self) -> &str {
        &self.user
    }

    /// The challenge for the client.
    pub(super) fn message(&self) -> &str {
        &self.server_first
    }

    /// Verifies the client's final message, e.g. `c=biws,r=<nonces>,p=<proof>`. Returns the user, and the broker's own
    /// proof for the client.
    ///
    /// # Errors
    /// Returns the reason as text if the message is malformed, its channel binding or nonce does not match the earlier
    /// messages, the user is unknown, or the proof is wrong.
    pub(super) fn verify(&self, message: &[u8]) -> Result<(String, Vec<u8>), String> {
        let mechanism = self.mechanism;
        let malformed = || "malformed final SCRAM message".to_owned();
        let (without_proof, proof) = text(message)?.rsplit_once(",p=").ok_or_else(malformed)?;
        let mut attributes = without_proof.split(',');
        let binding = attributes.next().and_then(|binding| BASE64.decode(binding.strip_prefix("c=")?).ok());
        let nonce = attributes.next().and_then(|nonce| nonce.strip_prefix("r="));
        let proof = BASE64.decode(proof).map_err(|_| malformed())?;
        if binding.as_deref() != Some(self.gs2_header.as_bytes()) {
            return Err("the final SCRAM message has another channel binding than the first one".to_owned());
        }
        // librdkafka before 2.6.1 repeats its own nonce in front. Kafka accepts that too (`ScramSaslServer`).
        if nonce.is_none_or(|nonce| !nonce.ends_with(&self.nonce)) {
            return Err("the final SCRAM message has another nonce than the challenge".to_owned());
        }
        let signed = format!("{},{},{without_proof}", self.client_first_bare, self.server_first);
        let signature = mechanism.hmac(&self.credential.stored_key, signed.as_bytes());
        if proof.len() != signature.len() {
            return Err(malformed());
        }
        let client_key: Vec<u8> = proof.iter().zip(&signature).map(|(proof, signature)| proof ^ signature).collect();
        if !self.credential.has_client_key(mechanism, &client_key) {
            let user = &self.user;
            return Err(if self.is_known {
                format!("wrong password for user {user:?}")
            } else {
                format!("user {user:?} has no {} credential", mechanism.name())
            });
        }
        let server_signature = mechanism.hmac(&self.credential.server_key, signed.as_bytes());
        Ok((self.user.clone(), format!("v={}", BASE64.encode(server_signature)).into_bytes()))
    }
}

/// The text of a message.
pub(super) fn text(message: &[u8]) -> Result<&str, String> {
    match std::str::from_utf8(message) {
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => Err("the token is not a text".to_owned()),
    }
}

/// Whether this is the name of an extension.
pub(super) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// Decodes a user's name: `=2C` stands for a comma, `=3D` for an equals sign. `None` if it is malformed.
pub(super) fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut user = parts.next()?.to_owned();
    for part in parts {
        let (character, rest) = match part.strip_prefix("2C") {
            Some(rest) => (',', rest),
            None => ('=', part.strip_prefix("3D")?),
        };
        user.push(character);
        user.push_str(rest);
    }
    Some(user)
}
