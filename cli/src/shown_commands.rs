// SPDX-License-Identifier: Apache-2.0
//! Tests that the command-line parser understands the commands that the console shows, even if they contain hostile
//! names.
use std::collections::BTreeMap;

use clap::CommandFactory as _;
use odradek_admin::group::GroupChange;
use odradek_admin::queue::NewQueue;
use odradek_admin::quota::{QuotaChange, QuotaEntity};
use odradek_admin::reassignment::{self, Move};
use odradek_admin::reset::{ResetRequest, Selection, Target};
use odradek_admin::topic::{self, NewTopic, TopicChange};
use odradek_admin::{Command, group, trim, user};

use crate::Arguments;

/// Parses a command with an option for the connection, and compares the values of some arguments.
#[track_caller]
fn check(command: Command, expected: &[(&str, &[&str])]) {
    let command = command.option("--bootstrap-server", "kafka:9092");
    let parsed = Arguments::command().try_get_matches_from(command.words());
    let mut matches = &parsed.unwrap_or_else(|error| panic!("{command}: {error}"));
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    for (id, values) in [("bootstrap_server", &["kafka:9092"][..])].iter().chain(expected) {
        let found: Vec<_> = matches.get_raw(id).into_iter().flatten().collect();
        assert_eq!(found, *values, "{command}");
    }
}

#[test]
fn commands_for_topics_are_understood() {
    for name in ["orders", "--help", "-y", "--"] {
        let settings = BTreeMap::from([("a".to_owned(), "x=1, 'y'".to_owned()), ("b".to_owned(), String::new())]);
        let set: (&str, &[&str]) = ("set", &["a=x=1, 'y'", "b="]);
        let new =
            NewTopic { name: name.to_owned(), partitions: Some(6), replicas: Some(3), settings: settings.clone() };
        check(new.command(), &[("topic", &[name]), ("partitions", &["6"]), ("replicas", &["3"]), set]);
        let change =
            TopicChange { name: name.to_owned(), partitions: None, set: settings, unset: vec!["-c".to_owned()] };
        check(change.command(), &[("topic", &[name]), ("partitions", &[]), set, ("unset", &["-c"])]);
        check(topic::delete_command(name), &[("topics", &[name])]);
        check(trim::empty_command(name), &[("topic", &[name]), ("before", &["end"])]);
        let partition = format!("{name}-3");
        let request = Move { topic: name.to_owned(), partition: 3, replicas: vec![2, 0] };
        check(request.command(), &[("partition", &[&partition]), ("to", &["2", "0"])]);
        check(reassignment::cancel_command(name, 3), &[("partition", &[&partition])]);
    }
}

#[test]
fn commands_for_groups_and_users_are_understood() {
    for name in ["billing", "", "-", "--", "--yes", "a b,c", "'$(x)'\n", "help"] {
        let reset = |topics: &[Selection], target| {
            ResetRequest { group: name.to_owned(), topics: topics.to_vec(), target }.command()
        };
        let group: (&str, &[&str]) = ("group", &[name]);
        let some = Selection { topic: "-t".to_owned(), partitions: [1, 3].into() };
        let to =
            reset(&[some, Selection { topic: "u-2".to_owned(), partitions: [].into() }], Target::To("-100".to_owned()));
        check(to, &[group, ("topics", &["u-2"]), ("partitions", &["-t-1", "-t-3"]), ("to", &["-100"])]);
        check(reset(&[], Target::Shift(-5)), &[group, ("shift", &["-5"])]);
        // More than fit into one option.
        let texts: Vec<String> = (0..500).map(|partition| format!("-t-{partition}=7")).collect();
        let offsets = Target::Offsets(texts.iter().map(|text| text.parse().unwrap()).collect());
        check(reset(&[], offsets), &[group, ("offsets", &texts.iter().map(String::as_str).collect::<Vec<_>>())]);
        let settings = BTreeMap::from([("a".to_owned(), "x=1, 'y'".to_owned())]);
        let set: (&str, &[&str]) = ("set", &["a=x=1, 'y'"]);
        let (topic, partitions) = (odradek_admin::topic_name("-t").ok(), Some(6));
        let new = NewQueue { name: name.to_owned(), topic, partitions, replicas: None, settings: settings.clone() };
        check(new.command(), &[("queue", &[name]), ("topic", &["-t"]), ("partitions", &["6"]), set]);
        let change = GroupChange { name: name.to_owned(), set: settings, unset: vec!["-c".to_owned()] };
        check(change.command(), &[group, set, ("unset", &["-c"])]);
        check(group::delete_command(name), &[("groups", &[name])]);
        let entity = [("user", Some(name.to_owned())), ("client-id", None)];
        let entity = entity.map(|(kind, name)| QuotaEntity { kind: kind.to_owned(), name }).into();
        let quota = QuotaChange { entity, unset: vec!["request_percentage".to_owned()], ..QuotaChange::default() };
        check(quota.command(), &[("user", &[name]), ("default_client_id", &["true"])]);
        check(user::create_command(name), &[("user", &[name])]);
        check(user::password_command(name), &[("user", &[name])]);
        check(user::delete_command(name), &[("users", &[name])]);
    }
}
