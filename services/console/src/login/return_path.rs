// SPDX-License-Identifier: Apache-2.0
//! The page to which a visitor returns after logging in. Its path comes from a link, so it is checked to ensure that it
//! does not lead to another site, or out of the path of the console.

/// Longest path: the usual limit of a URL. The login page repeats it, also for visitors without an account.
const MAX_BYTES: usize = 8 * 1024;

/// A path of the console, with its query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReturnPath(String);

impl ReturnPath {
    /// The start page, unless `text` is a path.
    pub(super) fn new(text: &str) -> Self {
        // Browsers read `//host` and `/\host` as another site, and skip tabs and line ends in a URL.
        let is_path = text.starts_with('/')
            && text.len() <= MAX_BYTES
            && !text.starts_with("//")
            && !text.starts_with("/\\")
            && !has_parent_segment(text)
            && text.bytes().all(|byte| byte.is_ascii_graphic());
        Self(if is_path { text } else { "/" }.to_owned())
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// The URL of a step of the login that ends at this path.
    pub(super) fn after(&self, step: &str) -> String {
        if self.0 == "/" {
            return step.to_owned();
        }
        format!("{step}?next={}", form_urlencoded::byte_serialize(self.0.as_bytes()).collect::<String>())
    }
}

/// Whether the path of a URL contains `..`, in one of the forms that browsers resolve.
fn has_parent_segment(url: &str) -> bool {
    let path = url.split(['?', '#']).next().unwrap_or_default();
    path.split(['/', '\\']).any(|segment| segment.to_ascii_lowercase().replace("%2e", ".") == "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_of_the_console_are_kept() {
        for other in ["", "https://evil.test", "//evil.test", "/\\evil.test", "/\t/evil.test", " //a", "javascript:1"] {
            assert_eq!(ReturnPath::new(other).as_str(), "/", "{other}");
        }
        for outside in ["/..", "/../other/", "/a/%2E./.%2e/b", "/..\\other", "/..?a"] {
            assert_eq!(ReturnPath::new(outside).as_str(), "/", "{outside}");
        }
        assert_eq!(ReturnPath::new("/group?name=/../a").as_str(), "/group?name=/../a");
        assert_eq!(ReturnPath::new(&"/a".repeat(MAX_BYTES)).as_str(), "/");
        assert_eq!(ReturnPath::new("/group?name=a%20b&x").after("/login"), "/login?next=%2Fgroup%3Fname%3Da%2520b%26x");
    }
}
