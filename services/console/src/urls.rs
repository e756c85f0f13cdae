// SPDX-License-Identifier: Apache-2.0
//! URLs of the pages. Names are untrusted text, so each is percent-encoded.
//!
//! Write each URL of the console as if the console were at the root, such as `/topics`. `render` adds the path below
//! which it is served to redirects, and to the attributes that `base_path` lists. A script must take its URLs from such
//! an attribute, and never build one that begins with a slash.
use std::fmt::{Display, Write as _};

pub(crate) const AUDIT: &str = "/audit";
pub(crate) const BACKUP: &str = "/backup";
pub(crate) const MIRRORS: &str = "/mirrors";
pub(crate) const QUEUES: &str = "/queues";
pub(crate) const TABLES: &str = "/tables";

/// Encodes all but the unreserved characters of RFC 3986. A name that can be `.` or `..` belongs in the query: browsers
/// resolve such a segment of a path, also if it is encoded. Kafka refuses these as names of topics.
pub(crate) fn encode(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "%{byte:02X}");
        }
    }
    encoded
}

/// Adds parameters to a URL, which can have some already. Those with an empty value are left out.
pub(crate) fn with_query(url: &str, parameters: &[(&str, &str)]) -> String {
    let mut url = url.to_owned();
    for (name, value) in parameters.iter().filter(|(_, value)| !value.is_empty()) {
        let separator = if url.contains('?') { '&' } else { '?' };
        let _ = write!(url, "{separator}{name}={}", encode(value));
    }
    url
}

/// The first page of a topic: its records.
pub(crate) fn topic(name: &str) -> String {
    format!("/topics/{}", encode(name))
}

/// A page below a topic, such as `settings`.
pub(crate) fn topic_page(name: &str, page: &str) -> String {
    format!("{}/{page}", topic(name))
}

/// A form for a deleted topic, such as `restore`.
pub(crate) fn deleted_topic_page(name: &str, id: &str, page: &str) -> String {
    with_query(&format!("{BACKUP}/{page}"), &[("name", name), ("id", id)])
}

pub(crate) fn record(topic_name: &str, partition: impl Display, offset: impl Display) -> String {
    format!("{}/records/{partition}/{offset}", topic(topic_name))
}

pub(crate) fn group(name: &str) -> String {
    format!("/group?name={}", encode(name))
}

/// A page below a group, such as `reset`.
pub(crate) fn group_page(name: &str, page: &str) -> String {
    format!("/group/{page}?name={}", encode(name))
}

pub(crate) fn mirror(name: &str) -> String {
    format!("/mirror?name={}", encode(name))
}

pub(crate) fn user(name: &str) -> String {
    format!("/user?name={}", encode(name))
}

/// A page below a user, such as `password`.
pub(crate) fn user_page(name: &str, page: &str) -> String {
    format!("/user/{page}?name={}", encode(name))
}

/// The page of a principal such as `User:billing`. Principals of other kinds have only their ACLs.
pub(crate) fn principal(principal: &str) -> String {
    principal.strip_prefix("User:").map_or_else(|| with_query("/users", &[("q", principal)]), user)
}

/// The latest version of a subject.
pub(crate) fn subject(name: &str) -> String {
    format!("/schema?subject={}", encode(name))
}

/// A version of a subject.
pub(crate) fn schema(subject: &str, version: impl Display) -> String {
    format!("/schema?subject={}&version={version}", encode(subject))
}

/// Leads to a version with this id, preferably one of the subject.
pub(crate) fn schema_of_id(id: i32, subject: &str) -> String {
    format!("/schemas/{id}?subject={}", encode(subject))
}

pub(crate) fn broker(id: impl Display) -> String {
    format!("/brokers/{id}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_leave_their_part_of_a_url() {
        assert_eq!(group("../a b&c=d#\"é"), "/group?name=..%2Fa%20b%26c%3Dd%23%22%C3%A9");
        assert_eq!(topic_page("a/b?c", "settings"), "/topics/a%2Fb%3Fc/settings");
        assert_eq!(with_query(&group("g"), &[("q", ""), ("page", "2&x")]), "/group?name=g&page=2%26x");
        assert_eq!(with_query("/topics", &[("q", "?")]), "/topics?q=%3F");
    }
}
