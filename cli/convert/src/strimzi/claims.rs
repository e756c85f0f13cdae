// SPDX-License-Identifier: Apache-2.0
//! Translates the ways in which Strimzi's OAuth library names a claim into the spelling of a Cluster: a name, or a path
//! such as `[realm_access].[roles]`.

/// The claim of an option for user names: a name, or a path such as `['user'].['name']`. `None` if it cannot be read.
pub(super) fn of_user_name(text: &str) -> Option<String> {
    let text = text.trim();
    if !text.starts_with('[') {
        return spell(&[text]);
    }
    let (mut names, mut rest) = (Vec::new(), text);
    loop {
        let (name, after) = rest.trim_start().strip_prefix('[')?.split_once(']')?;
        names.push(unquoted(name.trim()).unwrap_or(name.trim()));
        if after.is_empty() {
            return spell(&names);
        }
        rest = after.trim_start().strip_prefix('.')?;
    }
}

/// The claim of a JSONPath query that only follows names, such as `$.a.b` or `$['a']['b']`. `None` for any other query.
pub(super) fn of_query(text: &str) -> Option<String> {
    let (mut names, mut rest) = (Vec::new(), text.trim().strip_prefix('$')?);
    while !rest.is_empty() {
        if let Some(inner) = rest.strip_prefix('[').or_else(|| rest.strip_prefix(".[")) {
            let (name, after) = inner.split_once(']')?;
            names.push(unquoted(name)?);
            rest = after;
        } else {
            let inner = rest.strip_prefix('.')?;
            let end = inner.find(|next: char| !next.is_ascii_alphanumeric() && !"_-:".contains(next));
            let (name, after) = inner.split_at(end.unwrap_or(inner.len()));
            names.push(name);
            rest = after;
        }
    }
    spell(&names)
}

fn unquoted(name: &str) -> Option<&str> {
    ['\'', '"'].into_iter().find_map(|quote| name.strip_prefix(quote)?.strip_suffix(quote))
}

/// The claim with these nested names. `None` if a name is empty, or may contain a variable or further syntax.
pub(super) fn spell(names: &[&str]) -> Option<String> {
    match names {
        _ if names.iter().any(|name| name.is_empty() || name.contains(['$', '[', ']', '\'', '"', '\\'])) => None,
        [] => None,
        [name] => Some((*name).to_owned()),
        _ => Some(format!("[{}]", names.join("].["))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_paths_are_translated() {
        for (query, expected) in [
            ("$.groups", "groups"),
            ("$.realm_access.roles", "[realm_access].[roles]"),
            ("$['a.b']['c']", "[a.b].[c]"),
            ("$.a.[\"b\"].c", "[a].[b].[c]"),
        ] {
            assert_eq!(of_query(query).as_deref(), Some(expected), "{query}");
        }
        for query in ["$", "groups", "$..roles", "$.*.roles", "$.a[0]", "$['a','b']", "$.a[?(@.b)]", "$.a.length()"] {
            assert_eq!(of_query(query), None, "{query}");
        }
        for (text, expected) in [("user.id", "user.id"), ("[email]", "email"), ("['a.b'] . [c]", "[a.b].[c]")] {
            assert_eq!(of_user_name(text).as_deref(), Some(expected), "{text}");
        }
        for text in ["", "${env:CLAIM}", "[a", "[a].", "[a]b", "[]"] {
            assert_eq!(of_user_name(text), None, "{text}");
        }
    }
}
