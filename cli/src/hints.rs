// SPDX-License-Identifier: Apache-2.0
//! Answers a command line that another tool would accept, such as `odradek topic consume`, with our command for that task.
//!
//! The argument parser already suggests names that are spelled alike. These hints cover the words of rpk and of Kafka's
//! scripts, and are only consulted after the parser has rejected one of those words.
use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};

/// Each pattern begins with the first word of a command line. Its other words must follow in this order, but not directly.
/// `a|b` stands for either word. The first matching pattern that contains the rejected word applies.
const HINTS: &[(&str, &str)] = &[
    ("version", "odradek --version"),
    ("cluster health", "odradek health"),
    ("cluster config get|list|export|status", "odradek broker settings ID"),
    ("cluster config", "odradek broker alter ID|all --set NAME=VALUE"),
    ("cluster quotas alter|import", "odradek quota alter"),
    ("cluster quotas", "odradek quota list"),
    ("cluster partitions transfer-leadership", "odradek topic move leader"),
    ("cluster partitions list", "odradek topic describe TOPIC"),
    ("cluster partitions balance|balancer-status", "odradek rebalance"),
    ("cluster partitions", "odradek topic move"),
    ("cluster logdirs", "odradek broker describe ID"),
    ("cluster loggers", "odradek broker log-level"),
    ("cluster txn", "odradek transaction"),
    ("cluster connections", "odradek client list"),
    ("cluster storage", "odradek backup"),
    ("cluster unregister", "odradek broker unregister ID"),
    ("cluster brokers", "odradek broker list"),
    ("cluster info|metadata|status|cluster-id", "odradek cluster describe"),
    ("info|metadata|metadata-quorum|features", "odradek cluster describe"),
    ("topic consume", "odradek consume TOPIC"),
    ("topic produce", "odradek produce TOPIC"),
    ("topic add-partitions", "odradek topic alter TOPIC --partitions N"),
    ("topic alter-config|config|--alter|--add-config", "odradek topic alter TOPIC --set NAME=VALUE"),
    ("topic describe-storage", "odradek topic sizes TOPIC"),
    ("topic analyze", "odradek top"),
    ("topic --list", "odradek topic list"),
    ("topic --create", "odradek topic create TOPIC"),
    ("topic --describe", "odradek topic describe TOPIC"),
    ("topic --delete", "odradek topic delete TOPIC"),
    ("topic create --topic", "odradek topic create TOPIC"),
    ("topic describe --topic", "odradek topic describe TOPIC"),
    ("topic delete --topic", "odradek topic delete TOPIC"),
    ("group seek|reset-offsets|--reset-offsets", "odradek group reset GROUP --to POSITION"),
    ("group --to-earliest", "odradek group reset GROUP --to beginning"),
    ("group --to-latest", "odradek group reset GROUP --to end"),
    ("group --to-offset|--to-datetime|--by-duration", "odradek group reset GROUP --to POSITION"),
    ("group --shift-by", "odradek group reset GROUP --shift N"),
    ("group offset-delete|--delete-offsets", "odradek group delete-offsets GROUP --topic TOPIC"),
    ("group --list", "odradek group list"),
    ("group --describe", "odradek group describe GROUP"),
    ("group --delete", "odradek group delete GROUP"),
    ("consumer-group|streams-group", "odradek group"),
    ("share-group", "odradek queue"),
    ("consume --from-beginning", "odradek consume TOPIC --from beginning"),
    ("consume --offset", "odradek consume TOPIC --from POSITION"),
    ("consume --num", "odradek consume TOPIC --max-messages N"),
    ("consume --topic", "odradek consume TOPIC"),
    ("produce --topic", "odradek produce TOPIC"),
    ("console-consumer|consumer", "odradek consume TOPIC"),
    ("console-share-consumer", "odradek consume TOPIC --queue GROUP"),
    ("console-producer|producer", "odradek produce TOPIC"),
    ("config topics|--topic", "odradek topic alter TOPIC --set NAME=VALUE"),
    ("config groups|--group", "odradek group alter GROUP --set NAME=VALUE"),
    ("config users|clients|ips|--user|--client|--ip", "odradek quota alter"),
    ("config", "odradek broker alter ID|all --set NAME=VALUE"),
    ("broker config", "odradek broker settings ID"),
    ("broker-api-versions", "odradek broker api-versions ID"),
    ("client-metrics", "odradek client subscription"),
    ("delete-records", "odradek topic trim TOPIC --before POSITION"),
    ("get-offsets", "odradek topic describe TOPIC"),
    ("leader-election", "odradek topic elect-preferred"),
    ("reassign-partitions", "odradek topic move"),
    ("log-dirs", "odradek broker describe ID"),
    ("dump-log", "odradek volume check DIR"),
    ("txn", "odradek transaction"),
    ("security user", "odradek user"),
    ("security", "odradek acl"),
    ("acl user", "odradek user"),
    ("acl --add", "odradek acl create"),
    ("acl --remove", "odradek acl delete"),
    ("acl --list", "odradek acl list"),
    ("user update", "odradek user password USER"),
    ("user quotas", "odradek quota list"),
    ("quota set|create|delete", "odradek quota alter"),
    ("quota describe", "odradek quota list"),
    ("registry compatibility-level", "odradek schema compatibility"),
    ("registry mode", "odradek schema mode"),
    ("registry import", "odradek schema import"),
    ("registry schema|subject", "odradek schema"),
    ("schema create", "odradek schema register SUBJECT FILE"),
    ("schema get", "odradek schema describe SUBJECT"),
    ("backup check", "odradek tiered-storage check URL"),
    ("backup restore", "odradek topic restore TOPIC"),
    ("profile clear", "odradek profile use --none"),
    ("context", "odradek profile"),
    ("container|start|server-start", "odradek dev"),
    ("generate shell-completion", "odradek completion SHELL"),
];

/// The line that replaces the parser's error, if the rejected word belongs to a known command of another tool.
pub(crate) fn find(program: &clap::Command, error: &clap::Error, words: &[OsString]) -> Option<String> {
    let rejected = match error.kind() {
        ErrorKind::InvalidSubcommand => error.get(ContextKind::InvalidSubcommand)?.to_string(),
        ErrorKind::UnknownArgument => error.get(ContextKind::InvalidArg)?.to_string(),
        _ => return None,
    };
    let words: Vec<&str> = words.iter().skip(1).filter_map(|word| word.to_str()?.split('=').next()).collect();
    let (&first, rest) = words.split_first()?;
    // `kafka-topics.sh`, `topics` and `topic` are the same subject.
    let name = first.trim_start_matches("kafka-").trim_end_matches(".sh");
    let names = [name, name.trim_end_matches('s')];
    let matches = |pattern: &str| {
        let mut parts = pattern.split(' ').map(|part| part.split('|').collect::<Vec<_>>());
        let (mut rest, mut has_rejected) = (rest.iter(), first == rejected);
        parts.next().is_some_and(|part| names.iter().any(|name| part.contains(name)))
            && parts.all(|part| {
                has_rejected |= part.contains(&rejected.as_str());
                rest.any(|word| part.contains(word))
            })
            && has_rejected
    };
    let hint =
        HINTS.iter().find(|(pattern, _)| matches(pattern)).map(|(_, hint)| (*hint).to_owned()).or_else(|| {
            let own = names.iter().find_map(|name| program.find_subcommand(name)).filter(|_| first == rejected)?;
            Some(format!("odradek {}", own.get_name()))
        })?;
    let kind = if rejected.starts_with('-') { "option" } else { "command" };
    Some(format!("unknown {kind} {rejected}; use `{hint}`"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Arguments;

    #[test]
    fn each_hint_names_existing_commands_and_options() {
        let mut program = Arguments::command();
        program.build();
        for (_, hint) in HINTS {
            let mut command = &program;
            for word in hint.split(' ').skip(1) {
                if let Some(option) = word.strip_prefix("--") {
                    assert!(command.get_arguments().any(|argument| argument.get_long() == Some(option)), "{hint}");
                } else if command.has_subcommands() {
                    command = command.find_subcommand(word).expect(hint);
                }
            }
        }
    }

    #[test]
    fn each_pattern_leads_to_its_hint() {
        let mut program = Arguments::command();
        for (pattern, hint) in HINTS {
            let words = pattern.split(' ').map(|part| part.split('|').next().unwrap());
            let mut words: Vec<OsString> = std::iter::once("odradek").chain(words).map(OsString::from).collect();
            words.push("x".into());
            let error = program.try_get_matches_from_mut(&words).unwrap_err();
            let found = find(&program, &error, &words).expect(pattern);
            assert!(found.ends_with(&format!("`{hint}`")), "{pattern}: {found}");
        }
    }
}
