// SPDX-License-Identifier: Apache-2.0
//! Describes a rejected request for the log, so that an administrator can find the client that sent it. This must work
//! even if the request is unknown or incomplete.
use std::fmt::Write as _;

use odradek_wire::ApiKey;
use odradek_wire::private::PrivateApiKey;

/// Longest client id in the log; Kafka's clients use far shorter ones.
const MAX_CLIENT_ID_BYTES: usize = 100;

/// API key, version and client id at the beginning of a frame, as far as they are there. The client id is escaped.
pub(super) fn describe(frame: &[u8]) -> String {
    let number = |at: usize| Some(i16::from_be_bytes(*frame.get(at..)?.first_chunk()?));
    let Some((key, version)) = number(0).zip(number(2)) else { return "no request".to_owned() };
    let name =
        ApiKey::try_from(key).map(ApiKey::name).or_else(|_| PrivateApiKey::try_from(key).map(PrivateApiKey::name));
    let mut text = format!("{} ({key}) version {version}", name.unwrap_or("unknown API"));
    // The id follows the correlation id, with its length. All versions of the header have it.
    let client_id = number(8).and_then(|length| frame.get(10..)?.get(..usize::try_from(length).ok()?));
    if let Some(client_id) = client_id {
        let shown = String::from_utf8_lossy(&client_id[..client_id.len().min(MAX_CLIENT_ID_BYTES)]);
        let _ = write!(text, ", client id {shown:?}");
    }
    text
}

/// Why the broker does not handle this version of an API.
pub(super) fn explain_version(key: ApiKey, version: i16) -> String {
    let supported = format!("the supported versions are {} to {}", key.min_version(), key.max_version());
    if key == ApiKey::Fetch && version < key.min_version() {
        format!(
            "{supported}; this consumer needs a message format from before Kafka 0.11, and the broker does not convert \
             records to it; upgrade the client, or raise its configured protocol version"
        )
    } else if version < key.min_version() {
        format!("{supported}; upgrade the client, or raise its configured protocol version")
    } else {
        supported
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(key: i16, version: i16, client_id: Option<&[u8]>) -> Vec<u8> {
        let length = client_id.map_or(-1, |id| id.len() as i16);
        let id = client_id.unwrap_or_default();
        [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 4], &length.to_be_bytes(), id, b"body"].concat()
    }

    #[test]
    fn api_version_and_client_id_are_named() {
        for (frame, expected) in [
            (frame(1, 3, Some(b"rdkafka")), "Fetch (1) version 3, client id \"rdkafka\""),
            (frame(999, 0, None), "unknown API (999) version 0"),
            (frame(-1, -2, Some(b"")), "unknown API (-1) version -2, client id \"\""),
            (frame(3, 14, Some(b"a\n\xff\"")), "Metadata (3) version 14, client id \"a\\n\u{fffd}\\\"\""),
            (frame(3, 14, Some(b"cut"))[..12].to_vec(), "Metadata (3) version 14"),
            (vec![0, 3, 0], "no request"),
        ] {
            assert_eq!(describe(&frame), expected);
        }
        let long = describe(&frame(3, 14, Some(&[b'x'; 5000])));
        assert!(long.len() < 150, "{long}");
    }
}
