// SPDX-License-Identifier: Apache-2.0
//! Chooses the HTTP proxy for a URL by the variables `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
//!
//! reqwest can read these variables itself. But it would send requests for this machine to the proxy, ignore entries
//! such as `*.example.com`, and not tell us which proxy to name in an error.
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use http::Uri;
use ipnet::IpNet;
use reqwest::Url;
use thiserror::Error;

/// Domains that a proxy cannot resolve for us: this machine, and the Services of Kubernetes.
const LOCAL_DOMAINS: [&str; 3] = ["localhost", "svc", "svc.cluster.local"];

/// A variable or a setting does not name a proxy. The message omits the value, which may contain a password.
#[derive(Debug, Error)]
#[error("{0} is not an http:// URL; correct it, and percent-encode its password")]
pub struct InvalidProxy(String);

/// The host and port of the proxy that an external client uses for a URL, or `None` if it connects directly.
///
/// # Errors
/// Fails if the URL needs a proxy, but the variable is invalid.
pub fn proxy_server(url: &Url) -> Result<Option<String>, InvalidProxy> {
    Proxies::Environment.server_for(url)
}

/// Where a client takes its proxies from.
#[derive(Clone)]
pub(crate) enum Proxies {
    None,
    Environment,
    Configured(Arc<Url>),
}

impl Proxies {
    pub(crate) fn configured(given: &str) -> Result<Self, InvalidProxy> {
        let proxy = parse(given).ok_or_else(|| InvalidProxy("the proxy".to_owned()))?;
        Ok(Self::Configured(Arc::new(proxy)))
    }

    /// The URL of the proxy, with its user and password.
    pub(crate) fn url_for(&self, url: &Url) -> Result<Option<Url>, InvalidProxy> {
        match self {
            Self::None => Ok(None),
            Self::Environment => choose(url, |name| std::env::var(name).ok()),
            Self::Configured(proxy) => choose(url, |name| {
                if name.eq_ignore_ascii_case("NO_PROXY") { std::env::var(name).ok() } else { Some(proxy.to_string()) }
            }),
        }
    }

    /// The host and port of the proxy.
    pub(crate) fn server_for(&self, url: &Url) -> Result<Option<String>, InvalidProxy> {
        let server = |proxy: Url| format!("{}:{}", proxy.host_str().unwrap_or_default(), proxy.port().unwrap_or(80));
        Ok(self.url_for(url)?.map(server))
    }
}

/// Omits the URL, which may contain a password.
impl fmt::Debug for Proxies {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::None => "None",
            Self::Environment => "Environment",
            Self::Configured(_) => "Configured",
        })
    }
}

fn choose(url: &Url, environment: impl Fn(&str) -> Option<String>) -> Result<Option<Url>, InvalidProxy> {
    let variable = |name: &str| {
        [&name.to_lowercase(), name].into_iter().find_map(|name| environment(name).filter(|value| !value.is_empty()))
    };
    let name = format!("{}_PROXY", url.scheme().to_uppercase());
    let Some(given) = variable(&name) else { return Ok(None) };
    if is_exempt(url, &variable("NO_PROXY").unwrap_or_default()) {
        return Ok(None);
    }
    parse(&given).map(Some).ok_or_else(|| InvalidProxy(format!("the variable {name}")))
}

fn parse(given: &str) -> Option<Url> {
    let given = if given.contains("://") { given.to_owned() } else { format!("http://{given}") };
    // With `/`, `?` or `#` in a password, its beginning would count as the server, which errors name.
    let has_whole_account =
        |proxy: &Url| ![Some(proxy.path()), proxy.query(), proxy.fragment()].iter().flatten().any(|p| p.contains('@'));
    // reqwest would silently bypass a proxy whose URL hyper cannot parse.
    let is_usable = |proxy: &Url| proxy.scheme() == "http" && proxy.as_str().parse::<Uri>().is_ok();
    Url::parse(&given).ok().filter(is_usable).filter(has_whole_account)
}

/// `no_proxy` lists hosts, domains, IP addresses, CIDR ranges or `*`, each with an optional port. Names are not resolved to
/// compare them with ranges.
fn is_exempt(url: &Url, no_proxy: &str) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
    let no_proxy = no_proxy.to_lowercase();
    let port = format!(":{}", url.port_or_known_default().unwrap_or_default());
    // The last group of an IPv6 address without brackets is no port.
    let listed = no_proxy.split([',', ' ']).map(|entry| {
        entry.strip_suffix(&port).filter(|host| host.ends_with(']') || !host.contains(':')).unwrap_or(entry)
    });
    let mut entries = listed.filter(|entry| !entry.is_empty()).chain(LOCAL_DOMAINS);
    let Ok(address) = host.parse::<IpAddr>() else {
        let host = format!(".{host}");
        return entries.any(|entry| entry == "*" || host.ends_with(&format!(".{}", entry.trim_matches(['*', '.']))));
    };
    let contains = |entry: &str| {
        entry.trim_matches(['[', ']']).parse() == Ok(address)
            || entry.parse::<IpNet>().is_ok_and(|range| range.contains(&address))
    };
    address.to_canonical().is_loopback()
        || address.is_unspecified()
        || entries.any(|entry| entry == "*" || contains(entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxy(url: &str, variables: &[(&str, &str)]) -> Result<Option<String>, String> {
        let environment = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).into());
        choose(&url.parse().unwrap(), environment).map(|url| url.map(String::from)).map_err(|error| error.to_string())
    }

    #[test]
    fn each_scheme_has_its_variable_and_lower_case_wins() {
        let variables = [("HTTPS_PROXY", "upper:1"), ("https_proxy", "a%40:b@lower:2"), ("ALL_PROXY", "all:3")];
        assert_eq!(proxy("https://a.example", &variables), Ok(Some("http://a%40:b@lower:2/".into())));
        assert_eq!(proxy("http://a.example", &variables), Ok(None));
        let variables = [("http_proxy", ""), ("HTTP_PROXY", "http://upper:1")];
        assert_eq!(proxy("http://a.example", &variables), Ok(Some("http://upper:1/".into())));
    }

    #[test]
    fn local_hosts_and_those_in_no_proxy_are_reached_directly() {
        let exempt = "one.example, *.two.example .Three.example,10.0.0.0/8,192.168.0.1,fd00::/8,[2001:db8::1]";
        let is_direct = |host: &str, exempt: &str| {
            proxy(&format!("http://{host}:81/"), &[("HTTP_PROXY", "proxy:1"), ("NO_PROXY", exempt)]) == Ok(None)
        };
        for host in ["localhost", "a.localhost", "127.0.0.2", "[::1]", "0.0.0.0", "a.b.svc", "a.b.svc.cluster.local."] {
            assert!(is_direct(host, ""), "{host}");
        }
        for host in ["one.example", "a.ONE.example", "a.two.example", "three.example"] {
            assert!(is_direct(host, exempt) && !is_direct(host, ""), "{host}");
        }
        for host in ["10.1.2.3", "192.168.0.1", "[fd00::1]", "[2001:db8::1]"] {
            assert!(is_direct(host, exempt) && !is_direct(host, ""), "{host}");
        }
        for host in ["none.example", "a.svc.example", "11.0.0.1", "192.168.0.2", "[fe00::1]", "xn--bcher-kva.example"] {
            assert!(!is_direct(host, exempt) && is_direct(host, "*"), "{host}");
        }
    }

    #[test]
    fn an_entry_with_a_port_exempts_only_that_port() {
        let variables = [("HTTP_PROXY", "proxy:1"), ("NO_PROXY", "a.example:81,10.0.0.1:80,[fd00::1]:81,fd00::2:81")];
        let is_direct = |server: &str| proxy(&format!("http://{server}/"), &variables) == Ok(None);
        assert!(["a.example:81", "10.0.0.1", "[fd00::1]:81", "[fd00::2:81]:81"].into_iter().all(is_direct));
        assert!(!["a.example", "10.0.0.1:81", "[fd00::1]:82", "[fd00::2]:81"].into_iter().any(is_direct));
    }

    #[test]
    fn an_invalid_variable_is_reported_without_its_value() {
        for wrong in ["http://a:hunter2/@proxy", "a:2#hunter2@proxy", "a:b@hunter2?@proxy", "socks5://hunter2"] {
            let error = proxy("https://a.example", &[("HTTPS_PROXY", wrong)]).unwrap_err();
            assert!(error.contains("HTTPS_PROXY") && !error.contains("hunter2"), "{error}");
            assert_eq!(proxy("https://localhost", &[("HTTPS_PROXY", wrong)]), Ok(None));
        }
    }
}
