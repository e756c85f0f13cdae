// SPDX-License-Identifier: Apache-2.0
//! Words and references that readers cannot look up: home-made terms, and numbers of rules that are written down
//! elsewhere. Must not read the disk.

use std::collections::BTreeSet;

use crate::SourceFile;

/// Words and phrases, each with the term to use instead. Of two spellings, the list refuses the one that Kafka's
/// documentation does not use. It has no words that are plain elsewhere: "room" is free space, "whom" a person.
const HOME_MADE: &[(&str, &str)] = &[
    ("all the same", "still, or all equal"),
    ("anew", "again, or the verb with re-: restart, re-create"),
    ("for good", "permanently"),
    ("look-up", "lookup"),
    ("must not know", "must not depend on"),
    ("nobody", "name the subject: no broker, no replica, no caller"),
    ("reign", "leadership, or leader epoch"),
    ("restless", "dirty"),
    ("rooms", "crates, or modules"),
    ("see the module", "a sentence about the item, or no comment"),
    ("so many", "this number of, at most this number of, or enough"),
    ("somebody", "name the subject: another broker, a client"),
    ("time limit", "timeout"),
    ("time-out", "timeout"),
    ("whoever", "name the subject"),
];

/// Has every banned word.
const THIS_FILE: &str = "tools/tidy/src/vocabulary.rs";

/// Pages whose headings comments refer to, as `page.md, "Heading"`.
const PROTOCOL_PAGES: &str = "docs/protocol/";

/// Files that are checked for home-made words.
const PROSE: [&str; 4] = [".rs", ".toml", ".md", ".yaml"];

/// Home-made words in names, texts, comments and documentation. Of tests only the comments are checked: there
/// `for good in [...]` is a loop, and "nobody" a user.
pub fn home_made_words(files: &[SourceFile]) -> Vec<String> {
    let mut complaints = Vec::new();
    let is_checked =
        |file: &&SourceFile| PROSE.iter().any(|ending| file.path.ends_with(ending)) && file.path != THIS_FILE;
    for file in files.iter().filter(is_checked) {
        let lines_before_tests = if file.is_product_code() {
            file.code_without_tests().lines().count()
        } else if file.is_rust() {
            0
        } else {
            usize::MAX
        };
        // One long line, as a phrase may be broken over two lines of a comment.
        let mut text = String::new();
        let mut line_starts = Vec::new();
        for (number, line) in file.text.lines().enumerate() {
            let comment = line.split_once("//").map_or("", |(_, comment)| comment);
            let checked = if number < lines_before_tests { line } else { comment };
            line_starts.push(text.len());
            text.push_str(checked.trim_matches(|c: char| c.is_whitespace() || "/!#*>\\".contains(c)));
            text.push(' ');
        }
        let lowercase = text.to_ascii_lowercase();
        for (word, instead) in HOME_MADE {
            for position in occurrences(&text, &lowercase, word) {
                let line = line_starts.partition_point(|start| *start <= position);
                complaints.push(format!("{}:{line}: {word:?}; use {instead}", file.path));
            }
        }
    }
    complaints
}

/// Where the word is by itself, in the plural, or a part of an identifier: `lost_reign`, `ReignEnded`.
fn occurrences(text: &str, lowercase: &str, word: &str) -> Vec<usize> {
    let is_whole = |start: &usize| {
        let (before, rest) = text.split_at(*start);
        let (found, after) = rest.split_at(word.len());
        let starts = !before.ends_with(|c: char| c.is_ascii_alphabetic()) || found.starts_with(char::is_uppercase);
        starts && !after.strip_prefix('s').unwrap_or(after).starts_with(|c: char| c.is_ascii_lowercase())
    };
    lowercase.match_indices(word).map(|(start, _)| start).filter(is_whole).collect()
}

/// Constants named `X_MAX` instead of `MAX_X`, and durations named `X_LIMIT` instead of `X_TIMEOUT`.
pub fn misnamed_constants(files: &[SourceFile]) -> Vec<String> {
    let mut complaints = Vec::new();
    for file in files.iter().filter(|file| file.is_rust() && file.path != THIS_FILE) {
        for declaration in file.text.split("const ").skip(1) {
            let Some((name, kind)) = declaration.split(['=', '\n', '(']).next().and_then(|head| head.split_once(':'))
            else {
                continue;
            };
            let is_duration = kind.contains("Duration") || name.ends_with("_MS") || name.ends_with("_SECONDS");
            if let Some(subject) = name.strip_suffix("_MAX") {
                complaints.push(format!("{}: {name}; use MAX_{subject}", file.path));
            } else if is_duration && name.split('_').any(|word| word == "LIMIT") {
                complaints.push(format!("{}: {name}; use {}", file.path, name.replace("LIMIT", "TIMEOUT")));
            }
        }
    }
    complaints
}

/// References to numbered rules. The number says nothing without the list, and lists change.
pub fn numbered_rules(files: &[SourceFile]) -> Vec<String> {
    let mut complaints = Vec::new();
    for file in files.iter().filter(|file| file.path != "CHANGELOG.md") {
        for (number, line) in file.text.lines().enumerate() {
            // A semicolon or a closing parenthesis stays with its word, so that code such as `[Rule; 4]` is no reference.
            let is_separator = |c: char| !c.is_ascii_alphanumeric() && !";)".contains(c);
            let mut words = line.split(is_separator).filter(|word| !word.is_empty()).peekable();
            while let Some(word) = words.next() {
                let is_rule = word.eq_ignore_ascii_case("rule") || word.eq_ignore_ascii_case("rules");
                if is_rule && words.peek().is_some_and(|next| next.starts_with(|c: char| c.is_ascii_digit())) {
                    complaints.push(format!("{}:{}: name the rule by its heading or source", file.path, number + 1));
                }
            }
        }
    }
    complaints
}

/// References to headings of the protocol pages that are not there: `coordination.md, "Promises"`.
pub fn missing_headings(files: &[SourceFile]) -> Vec<String> {
    let pages: Vec<(&str, BTreeSet<&str>)> = files
        .iter()
        .filter_map(|file| {
            let headings = file.text.lines().filter_map(|line| line.strip_prefix("## ").or(line.strip_prefix("### ")));
            Some((file.path.strip_prefix(PROTOCOL_PAGES)?, headings.collect()))
        })
        .collect();
    let mut complaints = Vec::new();
    for file in files {
        // A reference may be broken over two lines of a comment.
        let text = file.text.replace('\n', " ").replace("///", " ").replace("//!", " ").replace("//", " ");
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for (page, headings) in &pages {
            for (at, found) in text.match_indices(&format!("{page}, \"")) {
                // The name of one page may end with the name of another.
                if text[..at].ends_with('-') {
                    continue;
                }
                let rest = &text[at + found.len()..];
                let heading = rest.split('"').next().unwrap_or_default();
                if !headings.contains(heading) {
                    complaints.push(format!("{}: {page} has no heading {heading:?}", file.path));
                }
            }
        }
    }
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn home_made_words_are_found_in_names_texts_and_comments() {
        let complaints = |path: &str, text: &str| home_made_words(&[file(path, text)]).len();
        for bad in [
            "fn reign()",
            "let lost_reign = 1;",
            "struct ReignEnded;",
            "info!(\"Somebody leads\");",
            "a_nobody_b",
            "/// Waits for so many\n/// milliseconds.",
            "// After two time-outs.",
            "/// Time limit of a request.",
            "/// See the module.",
        ] {
            assert_eq!(complaints("broker/log/src/lib.rs", bad), 1, "{bad}");
        }
        for good in ["fn foreign()", "let foreigners = 0;", "renewal", "/// For goodness."] {
            assert_eq!(complaints("broker/log/src/lib.rs", good), 0, "{good}");
        }
        assert_eq!(complaints("clippy.toml", "# The rooms at the edge\nreason = \"lost for good\""), 2);
        assert_eq!(complaints("docs/guides/operating.md", "lost for\ngood"), 1);
    }

    #[test]
    fn constants_begin_with_max_and_durations_are_timeouts() {
        let complaints = |text: &str| misnamed_constants(&[file("a.rs", text)]);
        assert_eq!(complaints("pub const ROWS_MAX: usize = 1;"), ["a.rs: ROWS_MAX; use MAX_ROWS"]);
        assert_eq!(complaints("const STOP_LIMIT: Duration = X;"), ["a.rs: STOP_LIMIT; use STOP_TIMEOUT"]);
        assert_eq!(complaints("const LIMIT: Duration = X;\nconst STOP_LIMIT_MS: i64 = 1;").len(), 2);
        assert_eq!(complaints("const MAX_ROWS: i32 = i32::MAX;\nconst MEMORY_LIMIT: u64 = 1;").len(), 0);
    }

    #[test]
    fn of_tests_only_the_comments_are_checked() {
        let test = "// Found by somebody.\nfor good in [\"nobody\"] {}\n";
        assert_eq!(home_made_words(&[file("broker/log/tests/log.rs", test)]).len(), 1);
        let module = format!("fn f() {{}}\n#[cfg(test)]\nmod tests {{\n{test}");
        let complaint = "broker/log/src/log.rs:4: \"somebody\"; use name the subject: another broker, a client";
        assert_eq!(home_made_words(&[file("broker/log/src/log.rs", &module)]), [complaint]);
    }

    #[test]
    fn numbers_of_rules_are_found_wherever_they_are() {
        let reference = |number: &str| ["see ru", "le ", number].concat();
        assert_eq!(numbered_rules(&[file("a.rs", &reference("10"))]).len(), 1);
        assert_eq!(numbered_rules(&[file("a.rs", "[Rule; 4]"), file("b.rs", "(name(rule), 1)")]).len(), 0);
        assert_eq!(numbered_rules(&[file("a.md", &["Ru", "les 1 and 2"].concat())]).len(), 1);
        assert_eq!(numbered_rules(&[file("a.rs", "the rule of ten"), file("CHANGELOG.md", &reference("1"))]).len(), 0);
    }

    #[test]
    fn a_reference_needs_its_heading() {
        let page = file("docs/protocol/coordination.md", "# Title\n\n## Lease recovery\n");
        let reference = |heading: &str| file("a.rs", &["/// (coordination.", "md, \"", heading, "\")"].concat());
        assert_eq!(missing_headings(&[page.clone(), reference("Lease\n/// recovery")]), Vec::<String>::new());
        assert_eq!(missing_headings(&[page, reference("Lease loss")]).len(), 1);
    }
}
