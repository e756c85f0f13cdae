// SPDX-License-Identifier: Apache-2.0
//! Chooses the HTTP proxy for a URL by the variables `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;

pub(super) struct Proxy {
    pub(super) url: Uri,
    /// The value of `Proxy-Authorization`.
    pub(super) authorization: Option<String>,
}

impl Proxy {
    pub(super) fn of(url: &Uri) -> Result<Option<Self>> {
        let name = format!("{}_PROXY", url.scheme_str().unwrap_or_default().to_uppercase());
        let Some(given) = variable(&name).filter(|_| !is_exempt(url)) else { return Ok(None) };
        let given = if given.contains("://") { given } else { format!("http://{given}") };
        let url = given.parse::<Uri>().ok().filter(|url| url.scheme_str() == Some("http"));
        // With `/`, `?` or `#` in a password, its beginning would count as the server, which errors name.
        let has_whole_account = |url: &Uri| {
            url.authority().is_some_and(|found| found.as_str().matches('@').count() == given.matches('@').count())
        };
        let url = url.filter(has_whole_account).with_context(|| {
            format!("the variable {name} is not an http:// URL; correct it, and percent-encode its password")
        })?;
        let account = url.authority().and_then(|authority| authority.as_str().rsplit_once('@'));
        let authorization = account.map(|(account, _)| {
            format!("Basic {}", STANDARD.encode(percent_encoding::percent_decode_str(account).collect::<Vec<u8>>()))
        });
        Ok(Some(Self { url, authorization }))
    }
}

fn variable(name: &str) -> Option<String> {
    [&name.to_lowercase(), name].iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
}

/// `NO_PROXY` has hosts, domains or `*`. Ranges of addresses match nothing.
fn is_exempt(url: &Uri) -> bool {
    let host = format!(".{}", url.host().unwrap_or_default().trim_matches(['[', ']']).to_lowercase());
    let exempt = variable("NO_PROXY").unwrap_or_default().to_lowercase();
    let mut entries = exempt.split([',', ' ']).filter(|entry| !entry.is_empty());
    entries.any(|entry| entry == "*" || host.ends_with(&format!(".{}", entry.trim_start_matches(['*', '.']))))
}
