// SPDX-License-Identifier: Apache-2.0
//! The path below which pages are served, such as `/kafka`.
//!
//! Handlers do not know this path. They write each link, form action and redirect as if the console were at `/`, and
//! `render` adds the path to the finished response. A new page therefore cannot forget it.
use std::fmt;
use std::str::FromStr;

/// The attributes whose values are URLs. A script that needs a URL reads it from one of them.
const URL_ATTRIBUTES: [&str; 8] =
    ["href", "src", "action", "formaction", "data-preview", "data-stream", "data-page", "data-topic"];

/// The longest path. Each link of a page repeats it.
const MAX_BYTES: usize = 128;

/// A path such as `/kafka` or `/tools/kafka`, without a slash at the end. The default is the root, which is empty.
///
/// It contains only characters that need no escaping in URLs, HTML, cookies and routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BasePath(String);

impl BasePath {
    /// Whether the pages are directly below the host.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// The path below this one. `segment` must pass [`is_segment`].
    pub(crate) fn join(&self, segment: &str) -> Self {
        Self(format!("{self}/{segment}"))
    }

    /// The attribute `Path` of a cookie that is only for these pages.
    pub(crate) fn cookie_path(&self) -> &str {
        if self.is_root() { "/" } else { &self.0 }
    }

    /// Adds this path to each URL in a document that begins with a slash, except for a link that is written as
    /// `a data-absolute href=…`.
    ///
    /// `html` comes from maud, which escapes quotation marks in text and in values. So `="/` always begins the value of
    /// an attribute, and text from the cluster is never changed.
    pub(crate) fn add_to_links(&self, html: String) -> String {
        if self.is_root() {
            return html;
        }
        let mut result = String::with_capacity(html.len());
        for part in html.split_inclusive("=\"/") {
            match part.strip_suffix("=\"/").filter(|before| ends_with_url_attribute(before)) {
                Some(before) => result.extend([before, "=\"", &self.0, "/"]),
                None => result.push_str(part),
            }
        }
        result
    }
}

fn ends_with_url_attribute(html: &str) -> bool {
    html.rsplit_once(' ')
        .is_some_and(|(before, name)| URL_ATTRIBUTES.contains(&name) && !before.ends_with("<a data-absolute"))
}

impl FromStr for BasePath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let path = text.strip_suffix('/').unwrap_or(text);
        let is_path = text.starts_with('/') && path.len() <= MAX_BYTES && path.split('/').skip(1).all(is_segment);
        is_path.then(|| Self(path.to_owned())).ok_or_else(|| {
            format!(
                "expected a path such as /kafka, with at most {MAX_BYTES} characters; each of its parts must begin \
                 with a letter or a digit, and may also contain '.', '_' and '-'"
            )
        })
    }
}

/// Whether `text` can stand between two slashes.
pub(crate) fn is_segment(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

impl fmt::Display for BasePath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    #[test]
    fn a_path_has_only_plain_segments() {
        for (text, path) in [("/", ""), ("/kafka/", "/kafka"), ("/tools/kafka-4.x", "/tools/kafka-4.x")] {
            assert_eq!(text.parse::<BasePath>().unwrap().to_string(), path);
        }
        for wrong in ["", "kafka", "//", "//evil.test", "/a//b", "/..", "/a/.", "/a b", "/a\"", "/{x}", "/a;b", "/a?b"]
        {
            assert!(wrong.parse::<BasePath>().is_err(), "{wrong}");
        }
        assert!("/a".repeat(MAX_BYTES).parse::<BasePath>().is_err());
    }

    #[test]
    fn only_the_urls_of_the_console_get_the_path() {
        let record = r#"<a href="/x">"#;
        let page = |path: &str| {
            html! {
                a href={ (path) "/" } title=(record) { (record) }
                form action={ (path) "/topics" } data-preview={ (path) "/preview" } {
                    input value="/topics";
                    textarea { (record) }
                }
                a href="#main" {} a href="" {} a href="https://id.test/" {} a data-absolute href="/other/" {}
            }
        };
        let path: BasePath = "/kafka".parse().unwrap();
        assert_eq!(path.add_to_links(page("").into_string()), page("/kafka").into_string());
    }
}
