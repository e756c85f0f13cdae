// SPDX-License-Identifier: Apache-2.0
//! Steps with `kafka-consumer-groups`, `kafka-groups` and `kafka-configs` for groups with the protocol of KIP-848.

use super::script::{Script, args, joined};
use super::steps::produce;
use crate::consumer_groups::group::{Client, Group, Protocol};
use anyhow::{Context, Result};
use odradek_client_tests::native;
use odradek_harness::tools::{CONFIGS, CONSUMER_GROUPS, GROUPS};

/// The names of these steps, and of no others, start with it.
pub(crate) const PREFIX: &str = "KIP-848: ";
const MEMBER: Client<'static> = Client::Librdkafka(Protocol::Consumer);
const SETTINGS: GroupSettings = GroupSettings {
    valid: ["consumer.session.timeout.ms=50000", "consumer.heartbeat.interval.ms=6000"],
    invalid: &[
        "consumer.session.timeout.ms=1000",
        "consumer.heartbeat.interval.ms=20000",
        "consumer.session.timeout.ms=long",
        "no.such.setting=1",
    ],
};

/// Settings of one type of group, each as `name=value`.
pub(crate) struct GroupSettings {
    pub(crate) valid: [&'static str; 2],
    pub(crate) invalid: &'static [&'static str],
}

fn name(step: &str) -> String {
    format!("{PREFIX}{step}")
}

pub(crate) fn all_steps(script: &mut Script<'_>) -> Result<()> {
    for topic in ["orders", "payments"] {
        native::create_replicated_topic(&script.bootstrap(), topic, 2, 3, &[])?;
    }
    produce(script, "orders", 1, 20, b"small")?;
    let mut group = Group::new(&script.bootstrap(), "readers")?;
    let member = group.join(MEMBER, "orders")?;
    with_a_member(script)?;
    group.leave(member)?;
    without_members(script)?;
    migration(script)?;
    settings(script, name, &SETTINGS)
}

fn describe(script: &mut Script<'_>, state: &str) -> Result<()> {
    for option in ["--offsets", "--members", "--state"] {
        for options in [&[option][..], &[option, "--verbose"]] {
            let all = args(&[&["--describe", "--group", "readers"], options]);
            script.expect(&name(&format!("{state}, {}", options.join(" "))), CONSUMER_GROUPS, &all, &[])?;
        }
    }
    Ok(())
}

fn with_a_member(script: &mut Script<'_>) -> Result<()> {
    let group = args(&[&["--group", "readers"]]);
    let offsets = joined(&[&group, &["--describe"]]);
    script.until(&name("committed"), CONSUMER_GROUPS, &offsets, &["readers orders 1 20 20 0 <member>"])?;
    script.until(&name("stable"), CONSUMER_GROUPS, &joined(&[&offsets, &["--state"]]), &["uniform Stable 1"])?;
    describe(script, "stable")?;
    for (tool, options, printed) in [
        (CONSUMER_GROUPS, &["--state", "--type"][..], &["readers Consumer Stable"][..]),
        (CONSUMER_GROUPS, &["--type", "consumer"], &["readers"]),
        (CONSUMER_GROUPS, &["--type", "classic"], &[]),
        (CONSUMER_GROUPS, &["--state", "assigning,reconciling"], &[]),
        (GROUPS, &["--consumer"], &["readers Consumer consumer"]),
        (GROUPS, &["--protocol", "consumer"], &["readers"]),
        (GROUPS, &["--group-type", "consumer"], &["readers"]),
        (GROUPS, &["--group-type", "classic"], &[]),
        (GROUPS, &["--share"], &[]),
    ] {
        script.expect(&name(&format!("list {}", options.join(" "))), tool, &args(&[&["--list"], options]), printed)?;
    }
    for (step, options, printed) in [
        ("reset", &["--reset-offsets", "--all-topics", "--to-earliest", "--execute"][..], "Error"),
        ("delete subscribed offsets", &["--delete-offsets", "--topic", "orders"], "Error"),
        ("delete other offsets", &["--delete-offsets", "--topic", "payments"], "payments 0 Successful"),
        ("delete", &["--delete"], "GroupNotEmptyException"),
    ] {
        script.expect(&name(&format!("stable, {step}")), CONSUMER_GROUPS, &joined(&[&group, options]), &[printed])?;
    }
    Ok(())
}

fn without_members(script: &mut Script<'_>) -> Result<()> {
    let group = args(&[&["--group", "readers"]]);
    script.until(&name("empty"), CONSUMER_GROUPS, &joined(&[&group, &["--describe", "--state"]]), &["Empty 0"])?;
    describe(script, "empty")?;
    for (step, options, printed) in [
        ("reset", &["--reset-offsets", "--all-topics", "--to-offset", "3", "--execute"][..], "readers orders 1 3"),
        ("describe reset", &["--describe"], "readers orders 1 3 20 17"),
        ("delete offsets", &["--delete-offsets", "--topic", "orders"], "orders 1 Successful"),
        ("delete", &["--delete"], "('readers') was successful"),
    ] {
        script.expect(&name(&format!("empty, {step}")), CONSUMER_GROUPS, &joined(&[&group, options]), &[printed])?;
    }
    script.until_not(&name("deleted"), GROUPS, &args(&[&["--list"]]), "readers").map(drop)
}

/// The members read different topics, so that each broker has only one possible assignment.
fn migration(script: &mut Script<'_>) -> Result<()> {
    let mut group = Group::new(&script.bootstrap(), "mixed")?;
    let state = args(&[&["--describe", "--group", "mixed", "--state"]]);
    let list = args(&[&["--list", "--type"]]);
    group.join(Client::Librdkafka(Protocol::Range), "orders")?;
    script.until(&name("classic"), CONSUMER_GROUPS, &state, &["range Stable 1"])?;
    let member = group.join(MEMBER, "payments")?;
    script.until(&name("upgraded"), CONSUMER_GROUPS, &state, &["uniform Stable 2"])?;
    script.expect(&name("upgraded, list"), CONSUMER_GROUPS, &list, &["mixed Consumer"])?;
    // The order of the members follows their random ids.
    let members = args(&[&["--describe", "--group", "mixed", "--members", "--verbose"]]);
    let members = script.run(CONSUMER_GROUPS, &members)?.succeeded("kafka-consumer-groups")?;
    let mut lines: Vec<String> = members.stdout.lines().map(str::to_owned).collect();
    lines.sort_by_key(|line| line.contains("payments"));
    script.record_lines(&name("upgraded, members"), &lines)?;
    group.leave(member)?;
    script.until(&name("downgraded"), CONSUMER_GROUPS, &state, &["range Stable 1"])?;
    script.expect(&name("downgraded, list"), CONSUMER_GROUPS, &list, &["mixed Classic"]).map(drop)
}

/// The group does not exist.
pub(crate) fn settings(script: &mut Script<'_>, name: fn(&str) -> String, settings: &GroupSettings) -> Result<()> {
    let groups = args(&[&["--entity-type", "groups"]]);
    let group = joined(&[&groups, &["--entity-name", "tuned"]]);
    let alter = |option, value| joined(&[&group, &["--alter", option, value]]);
    let describe = joined(&[&group, &["--describe"]]);
    script.step(&name("configs, none"), CONFIGS, &describe)?;
    let both = settings.valid.join(",");
    script.expect(&name("configs, set"), CONFIGS, &alter("--add-config", &both), &["Completed"])?;
    let set = [settings.valid[0]];
    script.until(&name("configs, describe"), CONFIGS, &describe, &set)?;
    script.until(&name("configs, with defaults"), CONFIGS, &joined(&[&describe, &["--all"]]), &set)?;
    script.until(&name("configs, all groups"), CONFIGS, &joined(&[&groups, &["--describe"]]), &set)?;
    for setting in settings.invalid {
        let step = name(&format!("configs, {setting}"));
        script.refused(&step, CONFIGS, &alter("--add-config", setting), "InvalidConfigurationException")?;
    }
    let delete = alter("--delete-config", set[0].split_once('=').context("a name and a value")?.0);
    script.expect(&name("configs, delete"), CONFIGS, &delete, &["Completed"])?;
    script.until_not(&name("configs, deleted"), CONFIGS, &describe, set[0]).map(drop)
}
