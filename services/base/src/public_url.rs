// SPDX-License-Identifier: Apache-2.0
//! The names by which callers reach a service, and the checks for URLs that may do without TLS.
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use axum::http::Uri;
use axum::http::uri::Authority;

/// An address of the service as a browser has it: scheme, host and port, such as `https://kafka.example.com`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicUrl {
    is_https: bool,
    /// Host and port in lower case, without the default port of the scheme.
    authority: String,
}

impl PublicUrl {
    /// Whether browsers reach it by TLS, which the service or a proxy in front of it ends.
    pub fn is_https(&self) -> bool {
        self.is_https
    }

    /// Whether only this machine can use it.
    pub fn is_loopback(&self) -> bool {
        is_loopback(&self.authority)
    }

    /// Whether a `Host` header names this address.
    pub fn has_host(&self, host: &str) -> bool {
        host.strip_suffix(default_port(self.is_https)).unwrap_or(host).eq_ignore_ascii_case(&self.authority)
    }
}

/// Whether a host with an optional port is loopback. Any port counts: `kubectl port-forward` and SSH choose their own.
pub fn is_loopback(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    let name = authority.host();
    let address = name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    !host.contains('@') && (name.eq_ignore_ascii_case("localhost") || address.is_ok_and(|found| found.is_loopback()))
}

/// Parses a URL that may receive secrets. `None` unless its server is authenticated by TLS or is on this machine.
pub fn secure_url(text: &str) -> Option<Uri> {
    let url: Uri = text.parse().ok()?;
    let is_local = url.scheme_str() == Some("http") && is_loopback(url.authority()?.as_str());
    (is_local || url.scheme_str() == Some("https")).then_some(url)
}

fn default_port(is_https: bool) -> &'static str {
    if is_https { ":443" } else { ":80" }
}

impl FromStr for PublicUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || "expected http://HOST[:PORT] or https://HOST[:PORT]".to_owned();
        let uri: Uri = text.parse().map_err(|_| expected())?;
        let is_https = match uri.scheme_str() {
            Some("https") => true,
            Some("http") => false,
            _ => return Err(expected()),
        };
        let authority = uri.authority().filter(|found| !found.host().is_empty() && !found.as_str().contains('@'));
        let authority = authority.ok_or_else(expected)?.as_str().to_ascii_lowercase();
        if uri.path() != "/" || uri.query().is_some() {
            return Err("remove the path; only the console can be served below one, with --base-path".to_owned());
        }
        let authority = authority.strip_suffix(default_port(is_https)).unwrap_or(&authority).to_owned();
        Ok(Self { is_https, authority })
    }
}

/// The origin, as in the header `Origin`: without a slash at the end.
impl fmt::Display for PublicUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}://{}", if self.is_https { "https" } else { "http" }, self.authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_public_url_is_an_origin() {
        let url: PublicUrl = "https://Kafka.Example.com:443/".parse().unwrap();
        assert_eq!(url.to_string(), "https://kafka.example.com");
        assert!(url.has_host("kafka.example.com") && url.has_host("KAFKA.example.com:443"));
        assert!(!url.has_host("kafka.example.com:80") && !url.has_host("kafka.example.com.evil.test"));
        for wrong in ["kafka.example.com", "ftp://a", "https://a/console", "https://user@a", "https://a?b", ""] {
            assert!(wrong.parse::<PublicUrl>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_secure_url_needs_tls_outside_of_loopback() {
        for url in ["https://id.test/a", "http://127.0.0.1:1", "http://localhost/a"] {
            assert!(secure_url(url).is_some(), "{url}");
        }
        for url in ["http://id.test", "http://localhost@id.test", "ftp://localhost", "id.test", ""] {
            assert!(secure_url(url).is_none(), "{url}");
        }
    }
}
