// SPDX-License-Identifier: Apache-2.0
//! Steps with `kafka-streams-groups`, `kafka-groups` and `kafka-configs` for the streams group (KIP-1071) of `WordCountDemo`.

use super::consumer_groups::{GroupSettings, settings};
use super::script::{Script, args, joined};
use super::steps::produce;
use crate::streams::program::STREAMS_PROTOCOL;
use crate::streams::word_count::{GROUP, INPUT, PROGRAM, WordCount};
use anyhow::Result;
use odradek_harness::tools::{CONFIGS, CONSUMER_GROUPS, GROUPS, STREAMS_GROUPS, TOPICS};

/// The names of these steps, and of no others, start with it.
pub(crate) const PREFIX: &str = "KIP-1071: ";
const SETTINGS: GroupSettings = GroupSettings {
    valid: ["streams.num.standby.replicas=1", "streams.session.timeout.ms=50000"],
    invalid: &[
        "streams.session.timeout.ms=1000",
        "streams.heartbeat.interval.ms=20000",
        "streams.num.standby.replicas=3",
        "streams.initial.rebalance.delay.ms=-1",
        "streams.task.offset.interval.ms=1000",
        "streams.assignor.name=unknown",
    ],
};

fn name(step: &str) -> String {
    format!("{PREFIX}{step}")
}

fn of_group<'a>(options: &[&'a str]) -> Vec<&'a str> {
    args(&[&["--group", GROUP], options])
}

pub(crate) fn all_steps(script: &mut Script<'_>) -> Result<()> {
    WordCount::create_topics(&script.bootstrap())?;
    produce(script, INPUT, 1, 20, b"word")?;
    // With transactions, offsets would depend on the number of markers.
    let client = "processing.guarantee=at_least_once\ncommit.interval.ms=100\nclient.id=counter";
    let mut instance = PROGRAM.start(&script.bootstrap(), &format!("{STREAMS_PROTOCOL}\n{client}"))?;
    with_a_member(script)?;
    internal_topics(script)?;
    instance.terminate()?;
    without_members(script)?;
    settings(script, name, &SETTINGS)
}

fn describe(script: &mut Script<'_>, state: &str) -> Result<()> {
    for option in ["--offsets", "--members", "--state"] {
        for options in [&[option][..], &[option, "--verbose"]] {
            let all = joined(&[&of_group(&["--describe"]), options]);
            script.expect(&name(&format!("{state}, {}", options.join(" "))), STREAMS_GROUPS, &all, &[])?;
        }
    }
    Ok(())
}

fn with_a_member(script: &mut Script<'_>) -> Result<()> {
    let committed = ["input 1 20 0 20 0", "repartition 1 20 0 20 0"];
    script.until(&name("committed"), STREAMS_GROUPS, &of_group(&["--describe", "--verbose"]), &committed)?;
    script.until(&name("stable"), STREAMS_GROUPS, &of_group(&["--describe", "--state"]), &["sticky Stable 1"])?;
    describe(script, "stable")?;
    let topology = script.step(&name("topology"), STREAMS_GROUPS, &of_group(&["--describe", "--topology"]))?;
    // The transcript of a failed tool has no error texts.
    script.record_lines(&name("topology, reason"), &[topology.stdout])?;
    script.step(&name("as a consumer group"), CONSUMER_GROUPS, &of_group(&["--describe"]))?;
    for (tool, options, printed) in [
        (STREAMS_GROUPS, &["--state"][..], &["streams-wordcount Stable"][..]),
        (STREAMS_GROUPS, &["--state", "stable"], &[GROUP]),
        (STREAMS_GROUPS, &["--state", "empty,assigning"], &[]),
        (CONSUMER_GROUPS, &["--type"], &[]),
        (GROUPS, &["--streams"], &["streams-wordcount Streams streams"]),
        (GROUPS, &["--protocol", "streams"], &[GROUP]),
        (GROUPS, &["--group-type", "streams"], &[GROUP]),
        (GROUPS, &["--consumer"], &[]),
    ] {
        script.expect(&name(&format!("list {}", options.join(" "))), tool, &args(&[&["--list"], options]), printed)?;
    }
    for (step, options, printed) in [
        ("reset", &["--reset-offsets", "--all-input-topics", "--to-earliest", "--execute"][..], "Error"),
        ("delete input offsets", &["--delete-offsets", "--all-input-topics"], "GroupSubscribedToTopicException"),
        ("delete other offsets", &["--delete-offsets", "--input-topic", "streams-wordcount-output"], "0 Successful"),
        ("delete", &["--delete"], "GroupNotEmptyException"),
    ] {
        script.expect(&name(&format!("stable, {step}")), STREAMS_GROUPS, &of_group(options), &[printed])?;
    }
    Ok(())
}

fn internal_topics(script: &mut Script<'_>) -> Result<()> {
    for (kind, setting) in [("changelog", "cleanup.policy=compact"), ("repartition", "retention.ms=-1")] {
        let topic = format!("{GROUP}-KSTREAM-AGGREGATE-STATE-STORE-0000000003-{kind}");
        let describe = args(&[&["--describe", "--topic", &topic]]);
        script.expect(&name(&format!("settings of the {kind} topic")), CONFIGS, &describe, &[setting])?;
    }
    Ok(())
}

fn without_members(script: &mut Script<'_>) -> Result<()> {
    script.until(&name("empty"), STREAMS_GROUPS, &of_group(&["--describe", "--state"]), &["Empty 0"])?;
    describe(script, "empty")?;
    for (step, options, printed) in [
        ("reset", &["--reset-offsets", "--all-input-topics", "--to-offset", "3", "--execute"][..], "input 1 3"),
        ("shift", &["--reset-offsets", "--all-input-topics", "--shift-by", "2", "--dry-run"], "input 1 5"),
        ("delete offsets", &["--delete-offsets", "--input-topic", INPUT], "input 1 Successful"),
        ("delete", &["--delete", "--delete-all-internal-topics"], "was successful"),
    ] {
        script.expect(&name(&format!("empty, {step}")), STREAMS_GROUPS, &of_group(options), &[printed])?;
    }
    script.until_not(&name("deleted"), STREAMS_GROUPS, &args(&[&["--list"]]), GROUP)?;
    script.until_not(&name("deleted topics"), TOPICS, &args(&[&["--list", "--exclude-internal"]]), "KSTREAM")?;
    script.refused(&name("unknown group"), STREAMS_GROUPS, &of_group(&["--describe"]), "GroupIdNotFoundException")
}
