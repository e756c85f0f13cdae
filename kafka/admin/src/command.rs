// SPDX-License-Identifier: Apache-2.0
//! Builds the `odradek` command that makes a given change, as text that can be pasted into a shell.

use std::fmt::{self, Write as _};

/// A command line of `odradek`. Its text can be pasted into a shell, whatever the names in it contain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    subcommand: &'static str,
    arguments: Vec<String>,
    options: Vec<String>,
}

impl Command {
    /// `subcommand` is one or more words, such as `topic create`.
    pub fn new(subcommand: &'static str) -> Self {
        Self { subcommand, arguments: Vec::new(), options: Vec::new() }
    }

    /// Adds a positional argument.
    #[must_use]
    pub fn argument(mut self, value: impl fmt::Display) -> Self {
        self.arguments.push(value.to_string());
        self
    }

    /// Adds an option with a value, such as `--partitions 6`.
    #[must_use]
    pub fn option(mut self, name: &str, value: impl fmt::Display) -> Self {
        let value = value.to_string();
        if value.starts_with('-') {
            // As a word of its own it would be read as another option.
            self.options.push(format!("{name}={value}"));
        } else {
            self.options.extend([name.to_owned(), value]);
        }
        self
    }

    /// Adds an option once for each value; not at all for `None`.
    #[must_use]
    pub fn options(self, name: &str, values: impl IntoIterator<Item = impl fmt::Display>) -> Self {
        values.into_iter().fold(self, |command, value| command.option(name, value))
    }

    /// Adds an option without a value.
    #[must_use]
    pub fn flag(mut self, name: &str) -> Self {
        self.options.push(name.to_owned());
        self
    }

    /// The line that stands in place of a command while its input is wrong. `reason` can repeat that input, so it is
    /// quoted: by default an interactive zsh has no comments, and would run `$(...)` in one.
    pub fn invalid_input(reason: impl fmt::Display) -> String {
        format!("# The input is not valid yet: {}", quote(&reason.to_string()))
    }

    /// The arguments as the program gets them, with its name first.
    pub fn words(&self) -> Vec<&str> {
        let mut words = vec!["odradek"];
        words.extend(self.subcommand.split(' '));
        let (arguments, options) = (self.arguments.iter().map(String::as_str), self.options.iter().map(String::as_str));
        if self.arguments.iter().any(|argument| argument.starts_with('-')) {
            words.extend(options.chain(["--"]).chain(arguments));
        } else {
            words.extend(arguments.chain(options));
        }
        words
    }
}

/// One line without invisible characters.
impl fmt::Display for Command {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.words();
        // A shell would cut the name there, and the command would change another object.
        if words.iter().any(|word| word.contains('\0')) {
            return formatter.write_str("# There is no command: an argument cannot contain the character NUL.");
        }
        formatter.write_str(&words.into_iter().map(quote).collect::<Vec<_>>().join(" "))
    }
}

/// Whether a character cannot be seen, or changes how its neighbours are shown.
fn is_invisible(character: char) -> bool {
    !matches!(character, '\'' | '"' | '\\') && character.escape_debug().len() > 1
}

/// Quotes a word for a shell. Only words with invisible characters need `$'...'` (bash, zsh, POSIX since 2024).
fn quote(word: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_.,:/=@+".contains(character);
    // zsh replaces `=name` by the path of a program.
    if !word.is_empty() && !word.starts_with('=') && word.chars().all(is_plain) {
        return word.to_owned();
    }
    if !word.chars().any(is_invisible) {
        // Backslashes stay outside of the quotes, since fish gives them a meaning inside.
        let mut quoted = String::from("'");
        for character in word.chars() {
            match character {
                '\'' | '\\' => quoted.extend(['\'', '\\', character, '\'']),
                _ => quoted.push(character),
            }
        }
        return quoted + "'";
    }
    // No `'` remains, so a shell without `$'...'` reads quoted text and runs nothing either.
    let mut quoted = String::from("$'");
    for byte in word.bytes() {
        if byte == b'\n' {
            quoted.push_str("\\n");
        } else if (b' '..=b'~').contains(&byte) && !b"'\\!".contains(&byte) {
            quoted.push(char::from(byte));
        } else {
            let _ = write!(quoted, "\\{byte:03o}");
        }
    }
    quoted + "'"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_names_are_not_quoted() {
        let command = Command::new("topic create").argument("orders.v1").option("--set", "retention.ms=-1");
        assert_eq!(
            command.flag("--dry-run").to_string(),
            "odradek topic create orders.v1 --set retention.ms=-1 --dry-run"
        );
    }

    #[test]
    fn names_that_look_like_options_are_not_read_as_options() {
        let command = Command::new("group reset").argument("--help").option("--to", "-5");
        assert_eq!(command.to_string(), "odradek group reset --to=-5 -- --help");
    }

    #[test]
    fn a_name_with_nul_has_no_command() {
        let text = Command::new("group delete").argument("billing\0x").to_string();
        assert!(text.starts_with('#') && !text.contains("billing"), "{text}");
    }

    #[test]
    fn a_shell_without_comments_runs_nothing_of_wrong_input() {
        assert_eq!(
            Command::invalid_input("$(id) is wrong; `id`"),
            "# The input is not valid yet: '$(id) is wrong; `id`'"
        );
    }

    #[test]
    fn bash_passes_hostile_names_unchanged() {
        let names = [
            "",
            " ",
            "a b",
            "it's",
            "\"",
            "\\",
            "\\'; echo x #",
            "$(echo x)",
            "`echo x`",
            "$HOME",
            "*",
            "~",
            "{a,b}",
            "!!",
            "a;b|c&d>e",
            "#",
            "=ls",
            "a\nb",
            "\t1",
            "\r'\\",
            "\u{1b}[2J",
            "a\u{202e}b",
            "Größe",
            "名前",
        ];
        let quoted = names.map(quote).join(" ");
        assert!(!quoted.contains(['\n', '\r', '\t', '\u{1b}', '\u{202e}']), "{quoted}");
        let script = format!("printf '%s\\0' {quoted}");
        let output = std::process::Command::new("bash").args(["-c", &script]).output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert_eq!(printed.split_terminator('\0').collect::<Vec<_>>(), names);
    }
}
