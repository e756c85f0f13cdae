// SPDX-License-Identifier: Apache-2.0
//! Steps with every action and option of `kafka-consumer-groups`: for groups with and without members.

use super::script::{Script, args, joined};
use super::steps::MOVED;
use anyhow::{Result, ensure};
use odradek_client_tests::native;
use odradek_harness::tools::{CONSUMER_GROUPS, GROUPS};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use std::time::{Duration, Instant};

/// Timeout for a rebalance.
const TIMEOUT: Duration = Duration::from_mins(1);

pub(crate) fn groups(script: &mut Script<'_>) -> Result<()> {
    commit(script, "readers", &[(1, 7), (2, 5)])?;
    script.until("groups: list", CONSUMER_GROUPS, &args(&[&["--list"]]), &["readers"])?;
    for (what, options) in [
        ("with states", &["--state"][..]),
        ("with types", &["--type"]),
        ("with both", &["--state", "--type"]),
        ("empty ones", &["--state", "empty,dead"]),
        ("stable ones", &["--state", "stable"]),
        ("classic ones", &["--type", "classic"]),
        ("consumer ones", &["--type", "consumer"]),
    ] {
        script.step(&format!("groups: list {what}"), CONSUMER_GROUPS, &args(&[&["--list"], options]))?;
    }
    script.step("groups: kafka-groups", GROUPS, &args(&[&["--list"]]))?;
    let describe = args(&[&["--describe", "--group", "readers"]]);
    script.expect("groups: describe", CONSUMER_GROUPS, &describe, &["readers moved 1 7 20 13"])?;
    for option in ["--offsets", "--members", "--state"] {
        script.step(&format!("groups: {option}"), CONSUMER_GROUPS, &joined(&[&describe[..], &[option]]))?;
        let verbose = joined(&[&describe[..], &[option, "--verbose"]]);
        script.step(&format!("groups: {option} --verbose"), CONSUMER_GROUPS, &verbose)?;
    }
    script.step("groups: all", CONSUMER_GROUPS, &args(&[&["--describe", "--all-groups"]]))?;
    script.step("groups: unknown", CONSUMER_GROUPS, &args(&[&["--describe", "--group", "no-such-group"]]))?;
    reset(script)?;
    delete(script)?;
    with_members(script)
}

/// Commits offsets of partitions of [`MOVED`].
fn commit(script: &Script<'_>, group: &str, committed: &[(i32, i64)]) -> Result<()> {
    let consumer = native::consumer(&script.bootstrap(), group, &[])?;
    let mut offsets = TopicPartitionList::new();
    for (partition, offset) in committed {
        offsets.add_partition_offset(MOVED, *partition, Offset::Offset(*offset))?;
    }
    // `__consumer_offsets` is new, so the coordinator may not have loaded its partition yet.
    let mut tries = 0;
    while let Err(error) = consumer.commit(&offsets, CommitMode::Sync) {
        tries += 1;
        ensure!(tries < 100, "offsets were not committed: {error}");
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Resets offsets to each kind of position, in each scope.
fn reset(script: &mut Script<'_>) -> Result<()> {
    let reset = args(&[&["--reset-offsets", "--group", "readers"]]);
    let some = ["--topic", "moved:1,2", "--dry-run"];
    for (what, position) in [
        ("to the first offset", &["--to-earliest"][..]),
        ("to the end", &["--to-latest"]),
        ("to the present offset", &["--to-current"]),
        ("to an offset", &["--to-offset", "3"]),
        ("to an offset above the end", &["--to-offset", "1000"]),
        ("forward", &["--shift-by", "2"]),
        ("back to below the first", &["--shift-by", "-100"]),
        ("to a time", &["--to-datetime", "2023-11-14T22:13:24.000"]),
        ("by a duration", &["--by-duration", "PT1H"]),
    ] {
        let all = joined(&[&reset[..], position, &some]);
        script.expect(&format!("groups: reset {what}"), CONSUMER_GROUPS, &all, &["readers moved 1"])?;
    }
    for (what, scope) in [
        ("all topics", &["--all-topics"][..]),
        ("a topic", &["--topic", MOVED]),
        ("a topic that is not there", &["--topic", "nothing"]),
        ("a partition that is not there", &["--topic", "moved:17"]),
    ] {
        let all = joined(&[&reset[..], &["--to-earliest", "--dry-run"], scope]);
        script.step(&format!("groups: reset {what}"), CONSUMER_GROUPS, &all)?;
    }
    let of_all = args(&[&["--reset-offsets", "--all-groups", "--all-topics", "--to-current", "--export", "--dry-run"]]);
    script.expect("groups: export all groups", CONSUMER_GROUPS, &of_all, &["readers,moved,1,7"])?;
    let export = joined(&[&reset[..], &["--all-topics", "--to-latest", "--export", "--dry-run"]]);
    let exported = script.expect("groups: export", CONSUMER_GROUPS, &export, &["moved,1,20"])?;
    let file = script.file("offsets.csv", &exported.stdout)?;
    let import = joined(&[&reset[..], &["--from-file", &file, "--execute"]]);
    script.expect("groups: import", CONSUMER_GROUPS, &import, &["readers moved 1 20"])?;
    let describe = args(&[&["--describe", "--group", "readers"]]);
    script.until("groups: describe imported", CONSUMER_GROUPS, &describe, &["readers moved 1 20 20 0"])?;
    let first = joined(&[&reset[..], &["--topic", MOVED, "--to-earliest", "--execute"]]);
    script.expect("groups: reset", CONSUMER_GROUPS, &first, &["readers moved 1 0"])?;
    script.until("groups: describe reset", CONSUMER_GROUPS, &describe, &["readers moved 1 0 20 20"]).map(drop)
}

/// Deletes offsets and groups without members.
fn delete(script: &mut Script<'_>) -> Result<()> {
    let forget = |group: &'static str, topics: &[&'static str]| {
        args(&[&["--delete-offsets", "--group", group, "--topic"], topics])
    };
    let some = forget("readers", &["moved:2,3"]);
    script.expect("groups: delete offsets", CONSUMER_GROUPS, &some, &["Request succeeded", "moved 2 Successful"])?;
    for (what, group, topics) in [
        ("of a partition that is not there", "readers", &["moved:17"][..]),
        ("of a topic that is not there", "readers", &["nothing:0"]),
        ("of a group that is not there", "no-such-group", &[MOVED]),
    ] {
        script.expect(
            &format!("groups: delete offsets {what}"),
            CONSUMER_GROUPS,
            &forget(group, topics),
            &["Error"],
        )?;
    }
    let describe = args(&[&["--describe", "--group", "readers"]]);
    script.step("groups: describe what is left", CONSUMER_GROUPS, &describe)?;
    commit(script, "others", &[(1, 1)])?;
    let some = args(&[&["--delete", "--group", "readers", "--group", "no-such-group"]]);
    let failed = ["'no-such-group' could not be deleted", "deleted successfully: 'readers'"];
    script.expect("groups: delete, one is not there", CONSUMER_GROUPS, &some, &failed)?;
    script.expect("groups: list the others", CONSUMER_GROUPS, &args(&[&["--list"]]), &["others"])?;
    let all = args(&[&["--delete", "--all-groups"]]);
    script.expect("groups: delete all", CONSUMER_GROUPS, &all, &["('others') was successful"])?;
    script.expect("groups: list none", CONSUMER_GROUPS, &args(&[&["--list"]]), &[]).map(drop)
}

/// Neither a group with members nor the offsets that they need can be deleted or reset.
fn with_members(script: &mut Script<'_>) -> Result<()> {
    commit(script, "active", &[(1, 7)])?;
    let consumer: BaseConsumer = native::consumer(&script.bootstrap(), "active", &[])?;
    consumer.subscribe(&[MOVED])?;
    let deadline = Instant::now() + TIMEOUT;
    while consumer.assignment()?.count() == 0 {
        ensure!(Instant::now() < deadline, "the consumer got no partitions");
        if let Some(Err(error)) = consumer.poll(Duration::from_millis(100)) {
            return Err(error.into());
        }
    }
    let group = ["--group", "active"];
    let describe = args(&[&["--describe"], &group]);
    script.until("active: describe", CONSUMER_GROUPS, &describe, &["active moved 1 7 20 13 <member>"])?;
    script.step("active: members", CONSUMER_GROUPS, &joined(&[&describe[..], &["--members", "--verbose"]]))?;
    let state = joined(&[&describe[..], &["--state"]]);
    script.expect("active: state", CONSUMER_GROUPS, &state, &["Stable 1"])?;
    let reset = args(&[&["--reset-offsets", "--all-topics", "--to-earliest", "--execute"], &group]);
    script.expect("active: reset", CONSUMER_GROUPS, &reset, &["Error"])?;
    let forget = args(&[&["--delete-offsets", "--topic", MOVED], &group]);
    script.expect("active: delete offsets", CONSUMER_GROUPS, &forget, &["Error"])?;
    let delete = args(&[&["--delete"], &group]);
    script.expect("active: delete", CONSUMER_GROUPS, &delete, &["GroupNotEmptyException"])?;
    // The consumer leaves.
    drop(consumer);
    script.until("active: state at last", CONSUMER_GROUPS, &state, &["Empty 0"])?;
    script.expect("active: delete at last", CONSUMER_GROUPS, &delete, &["('active') was successful"]).map(drop)
}
