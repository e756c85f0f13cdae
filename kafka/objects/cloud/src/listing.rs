// SPDX-License-Identifier: Apache-2.0
//! Removes the entries of a listing that `object_store` would misread. None of them can be an object of ours.
//!
//! Gateways to file systems list each directory as an empty object `a/`, and tools that copy buckets write such objects. The
//! library would report it as the object `a`. It would also reject a whole page because of one foreign key such as `a//b`.
use object_store::path::Path;

use crate::failure::element;

/// The XML element of an entry, the element within it that contains the name, and the expected end of that name. The first
/// two rows are for S3 and Google, and the others for Azure.
const ENTRIES: [(&str, &str, &str); 4] =
    [("Contents", "Key", ""), ("CommonPrefixes", "Prefix", "/"), ("Blob", "Name", ""), ("BlobPrefix", "Name", "/")];

/// The same page without directories and unreadable names. The token for the next page stays.
pub(crate) fn without_foreign_entries(page: &str) -> String {
    let mut page = page.to_owned();
    for (tag, name_tag, ending) in ENTRIES {
        let (start, end) = (format!("<{tag}>"), format!("</{tag}>"));
        let mut kept = String::with_capacity(page.len());
        for part in page.split_inclusive(end.as_str()) {
            match part.split_once(start.as_str()) {
                Some((before, entry)) if element(entry, name_tag).is_some_and(|name| is_foreign(name, ending)) => {
                    kept.push_str(before);
                }
                _ => kept.push_str(part),
            }
        }
        page = kept;
    }
    page
}

fn is_foreign(name: &str, ending: &str) -> bool {
    let name = name.strip_suffix(ending).unwrap_or(name);
    !Path::parse(name).is_ok_and(|path| path.to_string() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_and_unreadable_names_are_removed() {
        for (tag, name_tag, ending) in ENTRIES {
            let page = |names: &[&str]| {
                let entry = |name: &&str| format!("<{tag}><{name_tag}>{name}{ending}</{name_tag}></{tag}>");
                format!(
                    "<Page><Prefix>a/</Prefix>{}<Next>a//</Next></Page>",
                    names.iter().map(entry).collect::<Vec<_>>().concat()
                )
            };
            let all = page(&["a/", "a/b", "a//b", "/a", "a/../b", "a/c &amp; d", "a/e/"]);
            assert_eq!(without_foreign_entries(&all), page(&["a/b", "a/c &amp; d"]));
        }
    }
}
