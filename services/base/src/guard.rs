// SPDX-License-Identifier: Apache-2.0
//! Protects a service from web pages. Without these checks, each page that a developer opens could write to a service on
//! localhost, and by DNS rebinding also read from it.
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};

use crate::endpoints::Endpoints;
use crate::public_url::{PublicUrl, is_loopback};
use crate::refusal::Refusal;

/// The hosts and origins of a service.
#[derive(Clone, Debug)]
pub struct Guard {
    scheme: &'static str,
    /// Whether only this machine reaches the sockets.
    is_local: bool,
    public_urls: Arc<[PublicUrl]>,
}

impl Guard {
    /// `public_urls` are the addresses that callers use besides loopback.
    pub fn new(endpoints: &Endpoints, public_urls: Vec<PublicUrl>) -> Self {
        let is_local = endpoints.require_loopback(&[]).is_ok();
        Self { scheme: endpoints.scheme(), is_local, public_urls: public_urls.into() }
    }

    /// Whether a `Host` header names loopback or a public URL.
    pub fn is_own_host(&self, host: &str) -> bool {
        is_loopback(host) || self.public_urls.iter().any(|url| url.has_host(host))
    }

    /// The origin of the service in a browser that sends this `Host`, if that is loopback.
    pub fn loopback_origin(&self, host: &str) -> Option<String> {
        is_loopback(host).then(|| format!("{}://{host}", self.scheme))
    }

    /// Whether the `Origin` of a request for `host` is the service itself. Another port of localhost is not.
    pub fn is_own_origin(&self, origin: &str, host: &str) -> bool {
        self.loopback_origin(host).is_some_and(|own| own == origin)
            || self.public_urls.iter().any(|url| url.to_string() == origin)
    }

    /// The check for an API without pages: refuses what a page of another origin has sent, with 403.
    ///
    /// `Host` is checked only on loopback, since programs in a network use many names: of Services, pods and proxies.
    /// There, DNS rebinding can read what needs no login. It cannot write, since each such request has `Origin`.
    pub fn admit(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let host = header("host");
        let detail = if self.is_local && host.is_some_and(|host| !self.is_own_host(host)) {
            "the host of this address is not served; use localhost, or name the address with --public-url"
        } else if header("origin").is_some_and(|origin| !self.is_own_origin(origin, host.unwrap_or_default()))
            || header("sec-fetch-site").is_some_and(|site| site != "same-origin" && site != "none")
        {
            "a web page of another origin sent this request; send it from a program, or from the address bar"
        } else {
            return Ok(());
        };
        Err(Refusal::new(StatusCode::FORBIDDEN, detail))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guard() -> Guard {
        Guard::new(&Endpoints::plain(Vec::new()), vec!["http://kafka.example.com".parse().unwrap()])
    }

    #[test]
    fn only_loopback_and_public_hosts_are_served() {
        for own in ["localhost", "LOCALHOST:1", "127.0.0.1:9080", "[::1]:9080", "kafka.example.com"] {
            assert!(guard().is_own_host(own), "{own}");
        }
        let others = ["", "evil.test", "localhost.evil.test", "127.0.0.1.evil.test", "evil.test@localhost", "0.0.0.0"];
        for other in others.into_iter().chain(["10.0.0.1:9080", "kafka.example.com:81"]) {
            assert!(!guard().is_own_host(other), "{other}");
        }
    }

    #[test]
    fn an_api_serves_programs_and_the_address_bar_but_no_other_page() {
        for (host, name, value, on_loopback, in_a_network) in [
            ("localhost:8081", "sec-fetch-mode", "cors", true, true),
            ("localhost:8081", "sec-fetch-site", "none", true, true),
            ("localhost:8081", "origin", "http://localhost:8081", true, true),
            ("localhost:8081", "origin", "http://localhost:3000", false, false),
            ("localhost:8081", "origin", "null", false, false),
            ("localhost:8081", "sec-fetch-site", "same-site", false, false),
            ("registry.shop.svc", "accept", "*/*", false, true),
            ("evil.test", "origin", "http://evil.test", false, false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert("host", host.parse().unwrap());
            headers.insert(name, value.parse().unwrap());
            let admitted = [true, false].map(|is_local| Guard { is_local, ..guard() }.admit(&headers).is_ok());
            assert_eq!(admitted, [on_loopback, in_a_network], "{headers:?}");
        }
    }
}
