// SPDX-License-Identifier: Apache-2.0
//! Steps with `kafka-share-groups`, Kafka's three share consumers, `kafka-groups` and `kafka-configs` (KIP-932).

use super::consumer_groups::{GroupSettings, settings};
use super::script::{Script, args, joined};
use super::steps::produce;
use anyhow::{Result, ensure};
use odradek_client_tests::native;
use odradek_harness::tools::{
    CONFIGS, CONSOLE_CONSUMER, CONSOLE_SHARE_CONSUMER, CONSUMER_GROUPS, GROUPS, SHARE_CONSUMER_PERFORMANCE,
    SHARE_GROUPS, VERIFIABLE_SHARE_CONSUMER,
};
use odradek_harness::{TIMEOUT, TestFolder, programs};
use serde_json::Value;
use std::collections::BTreeMap;

/// The names of these steps, and of no others, start with it.
pub(crate) const PREFIX: &str = "KIP-932: ";
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
const SETTINGS: GroupSettings = GroupSettings {
    valid: ["share.record.lock.duration.ms=20000", "share.auto.offset.reset=by_duration:PT1H"],
    invalid: &[
        "share.record.lock.duration.ms=43200001",
        "share.session.timeout.ms=1000",
        "share.heartbeat.interval.ms=20000",
        "share.delivery.count.limit=1001",
        "share.partition.max.record.locks=99",
        "share.auto.offset.reset=none",
        "share.isolation.level=serializable",
    ],
};

fn name(step: &str) -> String {
    format!("{PREFIX}{step}")
}

fn of_group<'a>(options: &[&'a str]) -> Vec<&'a str> {
    args(&[&["--group", "workers"], options])
}

pub(crate) fn all_steps(script: &mut Script<'_>) -> Result<()> {
    let bootstrap = script.bootstrap();
    for topic in ["jobs", "other"] {
        // The jobs have old timestamps.
        native::create_replicated_topic(&bootstrap, topic, 1, 3, &[("retention.ms", "-1")])?;
    }
    produce(script, "jobs", 0, 20, b"job")?;
    native::set_group_settings(&bootstrap, "workers", &[EARLIEST])?;
    let folder = TestFolder::create()?;
    // The transcript recognizes a member id by this client id.
    let member = ["--group", "workers", "--topic", "jobs", "--command-property", "client.id=rdkafka"];
    let member = joined(&[&["--bootstrap-server", &bootstrap], &member]);
    let mut member = programs::start_tool(CONSOLE_SHARE_CONSUMER, &member, &folder.path().join("member.log"))?;
    with_a_member(script)?;
    member.terminate(TIMEOUT)?;
    resets(script)?;
    deletions(script)?;
    settings(script, name, &SETTINGS)?;
    dead_letters(script)?;
    test_consumers(script)
}

fn describe(script: &mut Script<'_>, state: &str) -> Result<()> {
    for option in ["--offsets", "--members", "--state"] {
        for options in [&[option][..], &[option, "--verbose"]] {
            let all = joined(&[&of_group(&["--describe"]), options]);
            script.expect(&name(&format!("{state}, {}", options.join(" "))), SHARE_GROUPS, &all, &[])?;
        }
    }
    Ok(())
}

fn with_a_member(script: &mut Script<'_>) -> Result<()> {
    let has_no_lag = |lines: &[String]| lines.iter().any(|line| line.ends_with(" 0"));
    script.until_output(&name("accepted"), SHARE_GROUPS, &of_group(&["--describe"]), has_no_lag)?;
    // The epochs of the group, of its assignment and of the member rise with later heartbeats.
    for (option, epochs) in [("--state", "Stable 3 3 1"), ("--members", "1 3 jobs:0")] {
        let options = of_group(&["--describe", option, "--verbose"]);
        script.until(&name(&format!("epochs, {option}")), SHARE_GROUPS, &options, &[epochs])?;
    }
    describe(script, "stable")?;
    script.step(&name("as a consumer group"), CONSUMER_GROUPS, &of_group(&["--describe"]))?;
    for (tool, options, printed) in [
        (SHARE_GROUPS, &["--state"][..], &["workers Stable"][..]),
        (SHARE_GROUPS, &["--state", "stable"], &["workers"]),
        (SHARE_GROUPS, &["--state", "empty"], &[]),
        (CONSUMER_GROUPS, &["--type"], &[]),
        (GROUPS, &["--share"], &["workers Share share"]),
        (GROUPS, &["--group-type", "share"], &["workers"]),
        (GROUPS, &["--consumer"], &[]),
    ] {
        script.expect(&name(&format!("list {}", options.join(" "))), tool, &args(&[&["--list"], options]), printed)?;
    }
    for (step, options) in [
        ("reset", &["--reset-offsets", "--all-topics", "--to-earliest", "--execute"][..]),
        ("delete offsets", &["--delete-offsets", "--topic", "jobs"]),
        ("delete", &["--delete"]),
    ] {
        script.step(&name(&format!("stable, {step}")), SHARE_GROUPS, &of_group(options))?;
    }
    let all = args(&[&["--describe", "--all-groups"]]);
    script.expect(&name("stable, unchanged"), SHARE_GROUPS, &all, &["workers jobs 0"]).map(drop)
}

/// Runs the console consumer for this many jobs.
fn consume(script: &mut Script<'_>, step: &str, options: &[&str], count: &str, printed: &[&str]) -> Result<()> {
    let format = ["--formatter-property", "print.offset=true", "--formatter-property", "print.delivery=true"];
    let all = args(&[&["--topic", "jobs", "--max-messages", count], &format, options]);
    script.expect(&name(step), CONSOLE_SHARE_CONSUMER, &all, printed).map(drop)
}

fn resets(script: &mut Script<'_>) -> Result<()> {
    let state = of_group(&["--describe", "--state"]);
    script.until(&name("empty"), SHARE_GROUPS, &state, &["Empty 0"])?;
    describe(script, "empty")?;
    let file = script.file("offsets.csv", "jobs,0,7\n")?;
    for (step, options, printed, start) in [
        ("earliest", &["--all-topics", "--to-earliest", "--execute"][..], "jobs 0 0", 0),
        ("latest", &["--topic", "jobs", "--to-latest", "--execute"], "jobs 0 20", 20),
        ("dry run", &["--all-topics", "--to-earliest", "--dry-run"], "jobs 0 0", 20),
        ("time", &["--topic", "jobs", "--to-datetime", "2001-01-01T00:00:00.000", "--execute"], "jobs 0 0", 0),
        ("file", &["--from-file", &file, "--execute"], "jobs 0 7", 7),
        ("export", &["--all-topics", "--to-current", "--export", "--dry-run"], "jobs,0,7", 7),
        ("offset", &["--topic", "jobs:0", "--to-offset", "18", "--execute"], "jobs 0 18", 18),
    ] {
        let reset = joined(&[&of_group(&["--reset-offsets"]), options]);
        script.expect(&name(&format!("reset, {step}")), SHARE_GROUPS, &reset, &[printed])?;
        let (step, start) = (name(&format!("after reset, {step}")), format!("workers jobs 0 {start} "));
        script.expect(&step, SHARE_GROUPS, &of_group(&["--describe"]), &[&start])?;
    }
    consume(script, "console, after reset", &["--group", "workers"], "2", &["Offset:18 Delivery:1 job"])?;
    script.until(&name("empty again"), SHARE_GROUPS, &state, &["Empty 0"]).map(drop)
}

fn deletions(script: &mut Script<'_>) -> Result<()> {
    for (step, options, printed) in [
        ("delete other offsets", &["--delete-offsets", "--topic", "other"][..], "other Error"),
        ("delete unknown offsets", &["--delete-offsets", "--topic", "unknown"], "unknown Error"),
        ("delete offsets", &["--delete-offsets", "--topic", "jobs"], "jobs Successful"),
        ("describe deleted offsets", &["--describe"], "has no offset information"),
        ("delete", &["--delete"], "('workers') was successful"),
    ] {
        script.expect(&name(&format!("empty, {step}")), SHARE_GROUPS, &of_group(options), &[printed])?;
    }
    script.until_not(&name("deleted"), SHARE_GROUPS, &args(&[&["--list"]]), "workers")?;
    for options in [&["--describe"][..], &["--delete"], &["--delete-offsets", "--topic", "jobs"]] {
        script.step(&name(&format!("unknown group, {}", options[0])), SHARE_GROUPS, &of_group(options))?;
    }
    Ok(())
}

/// Two groups get only the last job. One rejects it, and the other releases it until its attempts are used up.
fn dead_letters(script: &mut Script<'_>) -> Result<()> {
    let set_topic = |group| {
        let setting = "errors.deadletterqueue.topic.name=dlq.jobs,share.delivery.count.limit=2";
        args(&[&["--entity-type", "groups", "--entity-name", group, "--alter", "--add-config", setting]])
    };
    script.step(&name("missing dead letter topic"), CONFIGS, &set_topic("reject"))?;
    let enabled = [("errors.deadletterqueue.group.enable", "true")];
    native::create_replicated_topic(&script.bootstrap(), "dlq.jobs", 1, 3, &enabled)?;
    for (group, option, attempts, offset) in [("reject", "--reject", "1", "0"), ("release", "--release", "2", "1")] {
        script.expect(&name(&format!("{group}, settings")), CONFIGS, &set_topic(group), &["Completed"])?;
        let reset =
            args(&[&["--group", group, "--reset-offsets", "--topic", "jobs", "--to-offset", "19", "--execute"]]);
        script.expect(&name(&format!("{group}, reset of a new group")), SHARE_GROUPS, &reset, &["jobs 0 19"])?;
        let last = format!("Offset:19 Delivery:{attempts} job");
        consume(script, &format!("{group}, console"), &["--group", group, option], attempts, &[&last])?;
        let letter = ["--topic", "dlq.jobs", "--partition", "0", "--offset", offset, "--max-messages", "1"];
        let letter = args(&[&letter, &["--timeout-ms", "60000", "--formatter-property", "print.headers=true"]]);
        let letter = script.run(CONSOLE_CONSUMER, &letter)?.succeeded("kafka-console-consumer")?.stdout;
        ensure!(letter.contains("__dlq.errors.offset:19"), "the dead letter is {letter:?}");
        let fields: Vec<String> = letter.replace('\t', ",value:").split(',').map(str::to_owned).collect();
        script.record_lines(&name(&format!("dead letter, {group}")), &fields)?;
    }
    Ok(())
}

/// Only the sums are recorded, since times and the sizes of polls vary.
fn test_consumers(script: &mut Script<'_>) -> Result<()> {
    let options = ["--offset-reset-strategy", "earliest", "--acknowledgement-mode", "sync", "--max-messages", "20"];
    let (bootstrap, folder) = (script.bootstrap(), TestFolder::create()?);
    let options =
        joined(&[&["--bootstrap-server", &bootstrap, "--topic", "jobs", "--group-id", "verifiable"], &options]);
    // In its own JVM, since it does not close its admin client.
    let mut tool = programs::start_tool(VERIFIABLE_SHARE_CONSUMER, &options, &folder.path().join("verifiable.log"))?;
    tool.wait(2 * TIMEOUT)?;
    let output = tool.log_tail();
    let mut sums = BTreeMap::new();
    for line in output.lines().filter(|line| line.starts_with('{')) {
        let event: Value = serde_json::from_str(line)?;
        let key = format!("{} {}", event["name"].as_str().unwrap_or_default(), event["success"]);
        *sums.entry(key).or_insert(0) += event["count"].as_u64().unwrap_or(1);
    }
    ensure!(sums.get("offsets_acknowledged true") == Some(&20), "not all jobs are acknowledged: {output}");
    script.record_lines(&name("verifiable"), &[format!("{sums:?}")])?;

    produce(script, "other", 0, 10_000, &[0; 100])?;
    native::set_group_settings(&script.bootstrap(), "performance", &[EARLIEST])?;
    let options = ["--num-records", "10000", "--threads", "2", "--timeout", "60000", "--hide-header"];
    let options = args(&[&["--topic", "other", "--group", "performance"], &options]);
    let run = script.run(SHARE_CONSUMER_PERFORMANCE, &options)?.succeeded("kafka-share-consumer-perf-test")?;
    // Megabytes and records.
    let sums: Vec<String> = run.stdout.split(", ").skip(2).step_by(3).map(str::to_owned).collect();
    ensure!(sums.last().is_some_and(|records| records == "10000"), "not all jobs are consumed: {run:?}");
    script.record_lines(&name("performance"), &sums)
}
