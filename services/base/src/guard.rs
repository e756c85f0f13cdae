// SPDX-License-Identifier: Apache-2.0
//! Protects a service from requests sent by web pages of other origins.
//!
//! Without these checks, any page that a developer opens could write to a service on localhost, and could use DNS
//! rebinding to read from it too.
use std::sync::Arc;

use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};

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
    /// Other origins whose pages may use the API.
    cors_origins: Arc<[String]>,
}

impl Guard {
    /// `public_urls` are the addresses that callers use besides loopback.
    pub fn new(endpoints: &Endpoints, public_urls: Vec<PublicUrl>) -> Self {
        let is_local = endpoints.require_loopback(&[]).is_ok();
        Self { scheme: endpoints.scheme(), is_local, public_urls: public_urls.into(), cors_origins: Arc::default() }
    }

    /// Also admits the pages of these origins (CORS).
    #[must_use]
    pub fn with_cors(self, origins: &[PublicUrl]) -> Self {
        Self { cors_origins: origins.iter().map(ToString::to_string).collect(), ..self }
    }

    /// The `Origin` of a request, if it is one of [`Self::with_cors`].
    pub fn cors_origin<'a>(&self, headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
        headers.get(header::ORIGIN).filter(|origin| self.cors_origins.iter().any(|listed| *origin == listed))
    }

    /// The response to a preflight request of a listed origin. It precedes the login, since it has no credentials.
    pub fn preflight(&self, method: &Method, headers: &HeaderMap) -> Option<Response> {
        self.cors_origin(headers).filter(|_| method == Method::OPTIONS)?;
        let mut allowed = HeaderMap::new();
        allowed
            .insert(header::ACCESS_CONTROL_ALLOW_METHODS, headers.get(header::ACCESS_CONTROL_REQUEST_METHOD)?.clone());
        if let Some(names) = headers.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            allowed.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        // In seconds; the most that Chromium accepts.
        allowed.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("7200"));
        Some((StatusCode::NO_CONTENT, allowed).into_response())
    }

    /// Lets the page of a [`Self::cors_origin`] read a response with these headers.
    pub fn share_response(origin: HeaderValue, headers: &mut HeaderMap) {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("retry-after"));
        headers.append(header::VARY, HeaderValue::from_static("origin"));
    }

    /// Whether a browser may have sent the request. A page can remove neither `Accept-Language` nor `Sec-Fetch-Site`, which
    /// only secure addresses get. Node.js sends the former too, but with a `Sec-Fetch-Mode` that a page cannot add.
    pub fn is_browser(headers: &HeaderMap) -> bool {
        headers.contains_key("sec-fetch-site")
            || (headers.contains_key(header::ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode"))
    }

    /// As [`Self::admit`], for a service without a login. Browsers must use an own host also in a network, so that DNS
    /// rebinding cannot read.
    ///
    /// # Errors
    /// Fails with 403 if the request comes from a page of an origin that is not allowed, or if `Host` is checked and
    /// does not name this service.
    pub fn admit_anonymous(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        self.check(headers, self.is_local || (Self::is_browser(headers) && self.cors_origin(headers).is_none()))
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
    ///
    /// # Errors
    /// Fails with 403 if the request comes from a page of an origin that is not allowed, or if `Host` is checked and
    /// does not name this service.
    pub fn admit(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        self.check(headers, self.is_local)
    }

    fn check(&self, headers: &HeaderMap, needs_own_host: bool) -> Result<(), Refusal> {
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let host = header("host");
        let detail = if needs_own_host && host.is_some_and(|host| !self.is_own_host(host)) {
            "the host of this address is not served; use localhost, or name the address with --public-url"
        } else if self.cors_origin(headers).is_some() {
            return Ok(());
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
    fn in_a_network_programs_may_use_any_host_but_browsers_may_not() {
        let guard = Guard { is_local: false, ..guard() }.with_cors(&["http://shop.test".parse().unwrap()]);
        for (lines, is_admitted) in [
            ("host=proxy.shop", true),
            ("host=proxy.shop accept-language=* sec-fetch-mode=cors", true),
            ("host=evil.test accept-language=*", false),
            ("host=evil.test sec-fetch-site=same-origin sec-fetch-mode=cors", false),
            ("host=kafka.example.com accept-language=en", true),
            ("host=proxy.shop sec-fetch-site=cross-site origin=http://shop.test", true),
            ("host=kafka.example.com origin=http://shop.test.evil.test", false),
        ] {
            let pairs = lines.split(' ').filter_map(|line| line.split_once('='));
            let headers = pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(guard.admit_anonymous(&headers).is_ok(), is_admitted, "{lines}");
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
