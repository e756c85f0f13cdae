// SPDX-License-Identifier: Apache-2.0
//! The client's message in OAUTHBEARER (RFC 7628, section 3.1; `OAuthBearerClientInitialResponse`).

use super::scram::{is_name, unescape};

/// The broker's response to an invalid token. The client has to confirm it.
pub(super) const INVALID_TOKEN: &[u8] = br#"{"status":"invalid_token"}"#;

/// The content of the message. Extensions are ignored.
pub(super) struct ClientResponse {
    /// The signed token.
    pub(super) token: String,
    /// The identity that the client asks for.
    pub(super) authorization_id: Option<String>,
}

/// Parses a message, e.g. `n,,^Aauth=Bearer eyJhb...^A^A`, where `^A` is the byte 1.
///
/// # Errors
/// Fails if the message is malformed.
pub(super) fn parse(message: &[u8]) -> Result<ClientResponse, String> {
    parse_text(message).ok_or_else(|| "malformed OAUTHBEARER token".to_owned())
}

fn parse_text(message: &[u8]) -> Option<ClientResponse> {
    let (authorization_id, rest) = std::str::from_utf8(message).ok()?.strip_prefix("n,")?.split_once(',')?;
    let authorization_id = match authorization_id {
        "" => None,
        given => Some(unescape(given.strip_prefix("a=")?)?),
    };
    let pairs = rest.strip_prefix('\x01')?.strip_suffix("\x01\x01")?;
    let mut credentials = None;
    for pair in pairs.split('\x01') {
        let (name, value) = pair.split_once('=')?;
        let is_value = value.bytes().all(|byte| byte.is_ascii_graphic() || b" \t\r\n".contains(&byte));
        if !is_name(name) || value.is_empty() || !is_value {
            return None;
        }
        if name == "auth" && credentials.replace(value).is_some() {
            return None;
        }
    }
    let (scheme, token) = credentials?.split_once(' ')?;
    let token = token.trim_start_matches(' ');
    let is_token = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_~+/.=".contains(&byte));
    if !scheme.eq_ignore_ascii_case("bearer") || token.is_empty() || !is_token {
        return None;
    }
    Some(ClientResponse { token: token.to_owned(), authorization_id })
}
