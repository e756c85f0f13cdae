// SPDX-License-Identifier: Apache-2.0
//! The length of functions. Relies on rustfmt, which indents the closing brace like the `fn`. Must not read the disk.

use crate::SourceFile;

/// Maximum lines of a product function, from `fn` to the closing brace. A longer one has steps that deserve names.
const MAX_LINES: usize = 100;

/// Longer functions that wait to be split: path, name and present length, which may only shrink. Only remove entries.
const KNOWN_LONG: &[(&str, &str, usize)] = &[];

/// Product functions above the limit.
pub fn functions_too_long(files: &[SourceFile]) -> Vec<String> {
    unknown_long_functions(files, KNOWN_LONG)
}

fn unknown_long_functions(files: &[SourceFile], known: &[(&str, &str, usize)]) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut long = Vec::new();
    for file in files.iter().filter(|file| file.is_product_code()) {
        for (name, lines) in function_lengths(file.code_without_tests()).filter(|(_, lines)| *lines > MAX_LINES) {
            let entry = known.iter().find(|(path, function, _)| *path == file.path && *function == name);
            let limit = entry.map_or(MAX_LINES, |(_, _, limit)| *limit);
            if lines > limit {
                complaints.push(format!("{}: {name} has {lines} lines, at most {limit}: split it", file.path));
            }
            long.push((file.path.as_str(), name));
        }
    }
    for (path, name, _) in known.iter().filter(|(path, name, _)| !long.contains(&(*path, *name))) {
        complaints.push(format!("{path}: {name} is not too long; remove it from the list of known ones"));
    }
    complaints
}

/// Names and lengths of all functions with a body.
fn function_lengths(code: &str) -> impl Iterator<Item = (&str, usize)> {
    let lines: Vec<&str> = code.lines().collect();
    (0..lines.len()).filter_map(move |first| {
        let name = function_name(lines[first])?;
        let rest = &lines[first..];
        // The signature ends with the opening brace, or with `;` in a trait, or the function has one line.
        let signature = rest.iter().position(|line| line.ends_with(['{', '}', ';']))?;
        if !rest[signature].ends_with('{') {
            return Some((name, signature + 1));
        }
        let indentation = &lines[first][..lines[first].len() - lines[first].trim_start().len()];
        let end = rest.iter().position(|line| line.strip_prefix(indentation) == Some("}"))?;
        Some((name, end + 1))
    })
}

/// The name of the function that begins in this line: `pub(crate) async fn name(`.
fn function_name(line: &str) -> Option<&str> {
    let (before, rest) = line.split_once("fn ")?;
    let is_item = (before.is_empty() || before.ends_with(' ')) && !before.contains(['/', '"', '=']);
    let name = rest.split(|c: char| !c.is_alphanumeric() && c != '_').next()?;
    (is_item && !name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> Vec<SourceFile> {
        vec![SourceFile { path: "broker/log/src/log.rs".to_owned(), text: text.to_owned() }]
    }

    fn function(lines: usize) -> String {
        format!(
            "impl Log {{\n    pub(crate) async fn load(\n    ) {{\n{}    }}\n}}\n",
            "        x;\n".repeat(lines - 3)
        )
    }

    #[test]
    fn a_function_is_counted_from_its_first_line_to_its_closing_brace() {
        let code = "trait T {\n    fn a() -> u8\n    where\n        Self: Sized;\n    fn b();\n}\n\
                    // The fn below.\nconst fn c() {}\nfn d<F>(f: F)\nwhere\n    F: Fn(),\n{\n    if x {\n    }\n}\n";
        let lengths: Vec<(&str, usize)> = function_lengths(code).collect();
        assert_eq!(lengths, [("a", 3), ("b", 1), ("c", 1), ("d", 7)]);
    }

    #[test]
    fn only_long_product_functions_are_refused() {
        assert_eq!(functions_too_long(&file(&function(100))), Vec::<String>::new());
        let complaint = "broker/log/src/log.rs: load has 101 lines, at most 100: split it";
        assert_eq!(functions_too_long(&file(&function(101))), [complaint]);
        let test = format!("#[cfg(test)]\nmod tests {{\n{}}}\n", function(101));
        assert_eq!(functions_too_long(&file(&test)), Vec::<String>::new());
    }

    #[test]
    fn a_known_long_function_may_only_shrink() {
        let known = [("broker/log/src/log.rs", "load", 120)];
        assert_eq!(unknown_long_functions(&file(&function(120)), &known), Vec::<String>::new());
        assert_eq!(unknown_long_functions(&file(&function(121)), &known).len(), 1);
        assert_eq!(unknown_long_functions(&file(&function(100)), &known).len(), 1);
    }
}
