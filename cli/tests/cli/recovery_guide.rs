// SPDX-License-Identifier: Apache-2.0
//! Runs the commands of docs/guides/recovery.md that need no Kubernetes. A directory takes the place of the bucket.
use anyhow::{Result, ensure};
use odradek_admin::position::now_ms;
use odradek_harness::documented::{Step, read_section, read_steps};
use odradek_harness::{TIMEOUT, eventually};
use serde_json::Value;

use crate::assert_has;
use crate::terminal::{PROGRAMS, Terminal};

const PAGE: &str = "docs/guides/recovery.md";
const LAPTOP: &str = "Try it on a laptop";
const VERIFY: &str = "Verify a backup";
const PAST_MOMENT: &str = "Restore a moment in the past";
const DRILL: &str = "A monthly drill";
const DELETED_TOPIC: &str = "Restore a deleted topic";
const UNDO: &str = "Undo a wrong retention or a bad deployment";

fn section<const N: usize>(heading: &str) -> Result<[Step; N]> {
    read_section(PAGE, heading)
}

/// Runs a block, compares its output with the page, and returns the output.
fn run_step(terminal: &mut Terminal, step: &Step) -> Result<String> {
    let printed = terminal.run(&step.commands.replace("s3://backups/kafka", r#""file://$PWD/bucket""#))?;
    step.check_output(&printed)?;
    Ok(printed)
}

fn run_for_json(terminal: &mut Terminal, command: &str) -> Result<Value> {
    Ok(serde_json::from_str(&terminal.run(&format!("{command} --output json"))?)?)
}

/// Follows the guide until the backup contains both records and the group's offset.
fn back_up() -> Result<Terminal> {
    let [start, write, status, _, _] = section(LAPTOP)?;
    let mut terminal = Terminal::open()?;
    terminal.run(&format!("export PATH=~/{PROGRAMS}:$PATH"))?;
    terminal.serve(start.commands.trim())?;
    run_step(&mut terminal, &write)?;
    let written_ms = now_ms();
    eventually(TIMEOUT, || {
        let report = run_for_json(&mut terminal, status.commands.trim())?;
        ensure!(report["backup"]["recoveryPointMs"].as_i64() > Some(written_ms), "the backup is behind: {report}");
        run_step(&mut terminal, &status)
    })?;
    Ok(terminal)
}

#[test]
fn a_backup_is_verified_rehearsed_and_restored() -> Result<()> {
    let mut terminal = back_up()?;
    let [verify] = section(VERIFY)?;
    assert_has(&run_step(&mut terminal, &verify)?, "orders");

    let [drill] = section(DRILL)?;
    let printed = run_step(&mut terminal, &drill)?;
    assert_has(&printed, "billing");
    assert_has(&printed, "first\nsecond\n");

    let [_, _, _, restore, read] = section(LAPTOP)?;
    terminal.serve(restore.commands.trim())?;
    assert_eq!(run_step(&mut terminal, &read)?, "second\n");
    Ok(())
}

#[test]
fn a_cluster_returns_to_the_moment_before_a_trim() -> Result<()> {
    let mut terminal = back_up()?;
    let time = format!("@{}", now_ms());
    terminal.run("odradek topic trim orders --before end --yes")?;
    let [mut describe, restore, resume] = section(PAST_MOMENT)?;
    describe.commands = describe.commands.replace("TIME", &time);
    assert_has(&run_step(&mut terminal, &describe)?, "orders");
    let restore = restore.commands.replace("TIME", &time).replace("s3://backups/kafka", r#""file://$PWD/bucket""#);
    terminal.serve(restore.trim())?;
    assert_eq!(terminal.run("odradek consume orders --exit-at-end")?, "first\nsecond\n");
    run_step(&mut terminal, &resume).map(drop)
}

#[test]
fn a_deleted_topic_is_restored_and_purged() -> Result<()> {
    let mut terminal = back_up()?;
    terminal.run("odradek topic delete orders --yes")?;
    for step in section::<3>(DELETED_TOPIC)? {
        run_step(&mut terminal, &step)?;
    }
    eventually(TIMEOUT, || {
        let deleted = run_for_json(&mut terminal, "odradek topic list --deleted")?;
        ensure!(deleted["count"] == 0, "the topic is still kept: {deleted}");
        Ok(())
    })?;
    for (arguments, records) in [("orders --group billing", "second\n"), ("orders-old", "first\nsecond\n")] {
        assert_eq!(terminal.run(&format!("odradek consume {arguments} --exit-at-end"))?, records);
    }
    Ok(())
}

#[test]
fn the_records_of_an_emptied_topic_are_recovered() -> Result<()> {
    let mut terminal = back_up()?;
    let time = format!("@{}", run_for_json(&mut terminal, "odradek backup status")?["backup"]["recoveryPointMs"]);
    terminal.run("odradek topic trim orders --before end --yes")?;
    for mut step in section::<4>(UNDO)? {
        step.commands = step.commands.replace("TIME", &time);
        run_step(&mut terminal, &step)?;
    }
    assert_eq!(terminal.run("odradek consume orders-recovered --group billing --exit-at-end")?, "second\n");
    Ok(())
}

#[test]
fn all_other_commands_need_kubernetes() -> Result<()> {
    // `make e2e ARGS=disaster` runs exactly these blocks.
    section::<1>("Back up to a bucket")?;
    section::<1>("Save the Secrets")?;
    section::<2>("Restore a cluster")?;
    for step in read_steps(PAGE)? {
        let is_tested = [LAPTOP, VERIFY, PAST_MOMENT, DRILL, DELETED_TOPIC, UNDO].contains(&step.heading.as_str());
        assert!(is_tested || step.commands.starts_with("kubectl "), "no test runs {step:?}");
    }
    Ok(())
}
