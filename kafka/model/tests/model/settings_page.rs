// SPDX-License-Identifier: Apache-2.0
//! `docs/reference/settings.md` lists all settings as the tables have them. `UPDATE_EXPECTED=1 cargo test -p odradek-model --test
//! settings_page` updates it.
#![allow(clippy::disallowed_methods, reason = "a test reads and writes the documentation")]

use std::fmt::Write as _;
use std::path::Path;

use odradek_model::{
    BROKER_SETTINGS, DynamicScope, GROUP_SETTINGS, TopicSettings, Treatment, UnusedSetting, dynamic_broker_setting,
};

const INTRODUCTION: &str = "# Settings

Topics and brokers have the settings of Apache Kafka 4.4, with its names, defaults and valid values, apart from
[a few differences](compatibility.md#broker-settings). Every broker setting of Kafka is obeyed, accepted without effect, or
[rejected](#rejected-broker-settings). A name that is missing here, or an invalid value, causes an error that names the setting.

Settings without effect are accepted, so that existing configurations and tools work. If a configuration contains such a broker
setting, or a number that brokers raise or lower, you get a notice: in the broker's log at startup, in the output of
`odradek dev` and `odradek convert`, or in the condition `ConfigurationApplied` of a `Cluster`.

Topics get their settings from `odradek topic`, `kafka-topics`, `kafka-configs`, the `Topic` resource or a program's AdminClient. A
setting that a topic does not have is taken from the brokers: first from a dynamic setting of the broker, then from one
of all brokers, then from `config` in their configuration (`spec.config` of a `Cluster`), then the default.

`kafka-configs --describe --all` shows the values in effect and where they come from.
Kafka lacks the settings `confluent.*`, which [validate schemas](../guides/schema-validation.md), and the settings `placement.*`.
These are shown only for topics that set them.
";

const BROKERS: &str = "
`min.insync.replicas` defaults to one less than the replicas of a topic, and at least 1. `default.replication.factor` defaults to
3, or to the number of brokers if there are fewer; it does not apply to internal topics such as `__consumer_offsets`, which start with
up to three replicas and always have `cleanup.policy=compact`. A broker describes both settings as a new topic would get them. It also describes
`listeners`, `advertised.listeners`, `listener.security.protocol.map`, `log.dirs`, `broker.rack` and `node.id`, which follow
from other keys of its configuration.

## Brokers

Settings that can change without a restart are set with `odradek broker alter` or `kafka-configs`, for one broker or for all;
`cordoned.log.dirs` only for one. The defaults for topics above can change too; `min.insync.replicas` and
`unclean.leader.election.enable` only for all brokers. In `spec.config` of a `Cluster`, these settings and all names of the
defaults for topics [change without a restart](../guides/clusters.md#settings) too, except for the assignment intervals
of groups.

| Setting | Default | Changes need a restart | Meaning |
|---|---|---|---|
";

const GROUPS: &str = "
## Groups

These settings apply to one group with `group.protocol=consumer` or `streams`; `share.*` and
`errors.*` apply to a [share group](../guides/queues.md). Set them with
`kafka-configs --entity-type groups`. The group need not exist, and its settings stay when it is deleted. The broker settings
`group.*.min.*` and `group.*.max.*` are their bounds, also for values that were set earlier. At most 10,000 groups
can have settings, with ids of up to 512 bytes.

| Setting | Default | Default for all groups of a broker | Meaning |
|---|---|---|---|
";

const IGNORED: &str = "
## Further broker settings without effect

These settings of Kafka have no counterpart in Odradek. A broker describes them only if they are set. The operator does not pass
them on, so changing them in `spec.config` restarts no broker.

| Settings | Why they have no effect |
|---|---|
";

const REJECTED: &str = "
## Rejected broker settings

Ignoring these settings would be unsafe: you would rely on a rule, a limit or an address that does not apply. A configuration may
contain them only with an empty value or with a value in parentheses below. [Listeners](../guides/listeners.md) explains how to
configure TLS and SASL. `odradek dev` reads some of these settings from [environment variables](../guides/containers.md).

| Settings | Why they are rejected |
|---|---|
";

/// Writes one row for each reason.
fn write_unused(page: &mut String, settings: &[UnusedSetting]) {
    let entry = |setting: &UnusedSetting| match setting.treatment {
        Treatment::RejectedExcept(harmless @ [_, ..]) => format!("`{}` (`{}`)", setting.name, harmless.join("` or `")),
        _ => format!("`{}`", setting.name),
    };
    for row in settings.chunk_by(|one, next| one.reason == next.reason) {
        let names: Vec<String> = row.iter().map(entry).collect();
        let (initial, rest) = row[0].reason.split_at(1);
        writeln!(page, "| {} | {}{rest}. |", names.join(", "), initial.to_uppercase()).expect("written to memory");
    }
}

fn cell(text: &str) -> String {
    match text {
        "" => "empty".to_owned(),
        "9223372036854775807" | "2147483647" => "none".to_owned(),
        text => format!("`{text}`"),
    }
}

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    page.push_str(
        "\n## Topics\n\n| Setting | Default | Default for all topics of a broker | Meaning |\n|---|---|---|---|\n",
    );
    for topic in TopicSettings::descriptions() {
        let brokers: Vec<_> = topic.broker_settings.iter().map(|synonym| format!("`{}`", synonym.name)).collect();
        let (name, default, meaning) = (topic.name, cell(topic.default), topic.documentation());
        writeln!(page, "| `{name}` | {default} | {} | {meaning} |", brokers.join(", ")).expect("written to memory");
    }
    page.push_str(BROKERS);
    for setting in BROKER_SETTINGS.iter() {
        let restart = if dynamic_broker_setting(setting.name).is_some() { "no" } else { "yes" };
        let (name, default, meaning) = (setting.name, cell(setting.default), setting.support.document(setting.meaning));
        writeln!(page, "| `{name}` | {default} | {restart} | {meaning} |").expect("written to memory");
    }
    page.push_str(GROUPS);
    for group in GROUP_SETTINGS.iter() {
        let (name, default, broker) = (group.name, cell(group.default.default), group.default);
        let meaning = broker.support.document(broker.meaning);
        let for_all = group.broker_default().map_or_default(|broker| cell(broker.name));
        writeln!(page, "| `{name}` | {default} | {for_all} | {meaning} |").expect("written to memory");
    }
    let (ignored, rejected): (Vec<_>, Vec<_>) = UnusedSetting::all().partition(|setting| setting.kind().is_some());
    page.push_str(IGNORED);
    write_unused(&mut page, &ignored);
    page.push_str(REJECTED);
    write_unused(&mut page, &rejected);
    page
}

#[test]
fn the_page_lists_all_settings() {
    let path = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"))
        .join("../../docs/reference/settings.md");
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        std::fs::write(&path, page()).expect("written");
    }
    let present = std::fs::read_to_string(&path).expect("docs/reference/settings.md exists");
    assert!(
        present == page(),
        "docs/reference/settings.md differs from the tables; see the comment at the top of this test"
    );
}

#[test]
fn only_the_defaults_that_the_controller_applies_are_the_same_on_all_brokers() {
    let names = TopicSettings::descriptions().iter().filter_map(|topic| topic.broker_settings.first());
    let for_all = names.filter(|synonym| {
        dynamic_broker_setting(synonym.name).is_some_and(|(_, scope)| scope == DynamicScope::AllBrokers)
    });
    let for_all: Vec<_> = for_all.map(|synonym| synonym.name).collect();
    assert_eq!(for_all, ["min.insync.replicas", "unclean.leader.election.enable"]);
}
