// SPDX-License-Identifier: Apache-2.0
//! The layout of `--help`: commands in groups, and examples that can be copied in a terminal of any width.
use std::fmt::Write as _;

use clap::Command;

const WIDTH: usize = 100;
const START: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n";
/// The last group has all commands that no other one names.
const GROUPS: [(&str, &[&str]); 6] = [
    ("Run", &["dev", "console", "registry", "rest-proxy", "capture"]),
    ("Records", &["produce", "consume", "copy", "perf", "queue", "schema"]),
    (
        "Administration",
        &[
            "health",
            "top",
            "cluster",
            "broker",
            "topic",
            "group",
            "client",
            "transaction",
            "user",
            "acl",
            "quota",
            "audit",
            "volume",
            "tiered-storage",
            "backup",
            "mirror",
        ],
    ),
    ("Your clusters and your account", &["profile", "login", "token", "logout"]),
    ("Kubernetes", &["status", "restart", "rebalance", "pause", "resume", "connector", "client-files", "convert"]),
    ("Other", &[]),
];

pub(crate) fn arrange(program: Command) -> Command {
    let (mut template, style) = (START.to_owned(), *program.get_styles().get_header());
    let group_of = |command: &Command| GROUPS.iter().position(|(_, names)| names.contains(&command.get_name()));
    for (index, (heading, _)) in GROUPS.iter().enumerate() {
        let commands = program.get_subcommands().filter(|one| group_of(one).unwrap_or(GROUPS.len() - 1) == index);
        // clap has only one heading for the commands of a program.
        let group = Command::new("group").subcommands(commands.cloned()).disable_help_subcommand(true);
        let list = group.max_term_width(WIDTH).help_template("{subcommands}").render_help();
        let _ = write!(template, "{style}{heading}:{style:#}\n{}\n", list.ansi());
    }
    let _ = write!(template, "{style}Options:{style:#}\n{{options}}");
    program.max_term_width(WIDTH).help_template(template).mut_subcommands(keep_examples_unwrapped)
}

/// clap does not wrap the text of a template, but takes its braces for placeholders.
fn keep_examples_unwrapped(command: Command) -> Command {
    let command = command.mut_subcommands(keep_examples_unwrapped);
    match command.get_after_help().map(ToString::to_string).filter(|examples| !examples.contains('{')) {
        Some(examples) => command.help_template(format!("{START}{{all-args}}\n\n{examples}")),
        None => command,
    }
}
