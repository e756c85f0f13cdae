// SPDX-License-Identifier: Apache-2.0
//! Supports running this program as a kubectl plugin. When it is started under the name `kubectl-odradek`, its help and
//! messages say `kubectl odradek`.
use std::path::Path;

use clap::Command;

/// Whether kubectl has started this program as its plugin.
fn is_plugin() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    Path::new(&program).file_name().is_some_and(|name| name == "kubectl-odradek")
}

/// Adapts a text that can name commands of this program.
pub(crate) fn adapt(text: String) -> String {
    if is_plugin() { with_plugin_name(&text) } else { text }
}

/// Adapts the usage and the examples of all commands.
pub(crate) fn adapt_help(command: Command) -> Command {
    if is_plugin() { adapt_examples(command).bin_name("kubectl odradek") } else { command }
}

fn adapt_examples(command: Command) -> Command {
    let examples = command.get_after_help().map(|examples| with_plugin_name(&examples.to_string()));
    let command = command.mut_subcommands(adapt_examples);
    match examples {
        Some(examples) => command.after_help(examples),
        None => command,
    }
}

/// Commands follow a space, a quote or a parenthesis; names of files, which do not change, follow other characters.
fn with_plugin_name(text: &str) -> String {
    [" ", "`", "("].iter().fold(text.to_owned(), |text, before| {
        text.replace(&format!("{before}odradek "), &format!("{before}kubectl odradek "))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_get_the_name_of_the_plugin() {
        let text = "  odradek status a\n  source <(odradek completion zsh) > ~/_odradek # see `odradek dev`";
        let adapted = "  kubectl odradek status a\n  source <(kubectl odradek completion zsh) > ~/_odradek # see \
                       `kubectl odradek dev`";
        assert_eq!(with_plugin_name(text), adapted);
    }
}
