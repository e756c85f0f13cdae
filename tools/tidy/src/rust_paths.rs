// SPDX-License-Identifier: Apache-2.0
//! Finds the paths (`a::b::C`) in Rust code. A full parser would take too long without optimisation.

/// A path in a `use` declaration, or one of several segments in other code.
#[derive(Debug)]
pub(crate) struct RustPath<'a> {
    pub(crate) segments: Vec<&'a str>,
    /// The name that a `use` declaration at the top level of the file gives to the item.
    pub(crate) binding: Option<&'a str>,
}

/// All paths outside of comments and strings. Groups are expanded: `a::{b, c}` is `a::b` and `a::c`.
pub(crate) fn paths(code: &str) -> Vec<RustPath<'_>> {
    let tokens = tokens(code);
    let mut rest = tokens.as_slice();
    let mut found = Vec::new();
    let (mut depth, mut is_in_inline_module) = (0, false);
    while !rest.is_empty() {
        let known = found.len();
        rest = match rest {
            ["use", tree @ ..] => read_tree(tree, Vec::new(), depth == 0, &mut found),
            [name, "::", ..] if is_name(name.as_bytes()[0]) => read_tree(rest, Vec::new(), false, &mut found),
            _ => {
                match rest {
                    ["mod", _, "{", ..] => is_in_inline_module = true,
                    ["{", ..] => depth += 1,
                    ["}", ..] => {
                        depth -= 1;
                        is_in_inline_module &= depth > 0;
                    }
                    _ => {}
                }
                &rest[1..]
            }
        };
        if is_in_inline_module {
            for path in found[known..].iter_mut().filter(|path| path.segments[0] == "super") {
                path.segments[0] = "self";
            }
        }
    }
    found
}

/// Reads the rest of a path that begins with `segments`, and returns the tokens after it.
fn read_tree<'a, 't>(
    tokens: &'t [&'a str],
    mut segments: Vec<&'a str>,
    binds: bool,
    found: &mut Vec<RustPath<'a>>,
) -> &'t [&'a str] {
    match tokens {
        [] => tokens,
        ["{", group @ ..] => {
            let mut rest = group;
            loop {
                rest = match rest {
                    [] => return rest,
                    ["}", after @ ..] => return after,
                    [",", after @ ..] => after,
                    _ => read_tree(rest, segments.clone(), binds, found),
                };
            }
        }
        [name, "::", rest @ ..] => {
            segments.push(name);
            read_tree(rest, segments, binds, found)
        }
        [name, rest @ ..] => {
            if *name != "self" || segments.is_empty() {
                segments.push(name);
            }
            let (binding, rest) = match rest {
                ["as", alias, after @ ..] if after.first() != Some(&"::") => (Some(*alias), after),
                _ => (segments.last().copied(), rest),
            };
            found.push(RustPath { segments, binding: binding.filter(|_| binds) });
            rest
        }
    }
}

fn is_name(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | 0x80..)
}

/// Names, `::`, and single punctuation marks. Omits line comments, strings and character literals.
fn tokens(code: &str) -> Vec<&str> {
    let bytes = code.as_bytes();
    let after = |from: usize, end: &str| code[from..].find(end).map_or(code.len(), |at| from + at + end.len());
    let mut tokens = Vec::new();
    let mut at = 0;
    while at < bytes.len() {
        let start = at;
        at += 1;
        match &bytes[start..] {
            [b' ' | b'\n', ..] => {}
            [b'/', b'/', ..] => at = after(at, "\n"),
            [b'\'', b'\\', ..] => at = after(start + 3, "'"),
            [b'\'', _, b'\'', ..] => at = start + 3,
            [b'r', b'"', ..] | [b'r', b'#', b'"' | b'#', ..] | [b'b', b'r', b'"' | b'#', ..] => {
                let text = after(at, "\"");
                at = after(text, &format!("\"{}", code[start..text].trim_matches(['b', 'r', '"'])));
            }
            [b'"', ..] => {
                while at < bytes.len() && bytes[at] != b'"' {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
                at += 1;
            }
            [b':', b':', ..] => {
                at += 1;
                tokens.push("::");
            }
            _ => {
                if is_name(bytes[start]) {
                    while at < bytes.len() && is_name(bytes[at]) {
                        at += 1;
                    }
                }
                tokens.push(&code[start..at]);
            }
        }
    }
    tokens
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(code: &str) -> Vec<String> {
        let text = |path: &RustPath| format!("{} {}", path.segments.join("::"), path.binding.unwrap_or("-"));
        paths(code).iter().map(text).collect()
    }

    #[test]
    fn groups_are_expanded_and_only_top_level_declarations_bind_names() {
        let code = "use a::{self, b::{C as D, e},};\nfn f<'x>() { use g::H; i::j(); }";
        assert_eq!(found(code), ["a a", "a::b::C D", "a::b::e e", "g::H -", "i::j -"]);
    }

    #[test]
    fn comments_and_literals_have_no_paths() {
        let code = "// a::b\nf('\"', '\\'', 'é', \"c::d \\\" //\", r#\"\" e::f\"#, r\"\\\", g::h);";
        assert_eq!(found(code), ["g::h -"]);
    }

    #[test]
    fn the_parent_of_an_inline_module_is_the_file() {
        assert_eq!(found("mod inner { use super::A; }\nuse super::B;"), ["self::A -", "super::B B"]);
    }
}
