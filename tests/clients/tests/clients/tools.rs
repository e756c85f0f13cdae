// SPDX-License-Identifier: Apache-2.0
//! Runs Apache Kafka's administration tools with three brokers of Odradek and of Apache Kafka, and compares the
//! outputs. A table in `docs/reference/compatibility.md` lists the allowed differences.

mod acls;
mod consumer_groups;
mod groups;
mod reassigning;
mod script;
mod share_groups;
mod steps;
mod streams_groups;
mod transactions;
mod users;

use anyhow::{Result, ensure};
use odradek_client_tests::transcript::{AllowedDifference, compare};
use odradek_harness::{Flavor, JavaTools};
use script::{Cluster, Script};

const TABLE: &str = include_str!("../../../../docs/reference/compatibility.md");
const TABLE_HEAD: &str = "| Step of the check | Words |";

/// Runs the quick steps with one cluster. The other test shows that Apache Kafka fulfils the expectations of the
/// steps too.
#[test]
#[ignore = "needs Java: make test-all"]
fn tools_work_with_several_brokers() -> Result<()> {
    let mut java = JavaTools::start()?;
    let cluster = Cluster::start(Flavor::from_environment()?)?;
    let (_, errors) = Script::new(&mut java, cluster)?.finish(|script| {
        steps::topics(script)?;
        steps::cordoned_broker(script)?;
        reassigning::moves(script)?;
        steps::elections(script)?;
        users::passwords(script)?;
        users::quotas(script)?;
        transactions::transactions(script)?;
        acls::security_guide(script)
    });
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

#[test]
#[ignore = "starts three nodes of Apache Kafka: make check-tools"]
fn tools_print_what_they_print_with_apache_kafka() -> Result<()> {
    compare_with_apache_kafka(all_steps, |row| {
        let prefixes = [consumer_groups::PREFIX, share_groups::PREFIX, streams_groups::PREFIX];
        !prefixes.iter().any(|prefix| row.step.starts_with(prefix))
    })
}

#[test]
#[ignore = "starts three nodes of Apache Kafka: make check-tools"]
fn tools_print_the_same_for_groups_of_kip_848() -> Result<()> {
    compare_with_apache_kafka(consumer_groups::all_steps, |row| row.step.starts_with(consumer_groups::PREFIX))
}

#[test]
#[ignore = "starts three nodes of Apache Kafka: make check-tools"]
fn tools_print_the_same_for_groups_of_kip_1071() -> Result<()> {
    compare_with_apache_kafka(streams_groups::all_steps, |row| row.step.starts_with(streams_groups::PREFIX))
}

#[test]
#[ignore = "starts three nodes of Apache Kafka: make check-tools"]
fn tools_print_the_same_for_groups_of_kip_932() -> Result<()> {
    compare_with_apache_kafka(share_groups::all_steps, |row| row.step.starts_with(share_groups::PREFIX))
}

/// Runs the steps with both. `applies` selects their rows of the table.
fn compare_with_apache_kafka(
    steps: fn(&mut Script<'_>) -> Result<()>,
    applies: fn(&AllowedDifference) -> bool,
) -> Result<()> {
    let mut allowed = AllowedDifference::of_table(TABLE, TABLE_HEAD)?;
    allowed.retain(applies);
    let mut java = JavaTools::start()?;
    let mut transcripts = Vec::new();
    let mut errors = Vec::new();
    for flavor in [Flavor::Odradek, Flavor::ApacheKafka] {
        let (transcript, more) = Script::new(&mut java, Cluster::start(flavor)?)?.finish(steps);
        errors.extend(more.into_iter().map(|error| format!("{flavor:?}, {error}")));
        transcripts.push(transcript);
    }
    if let Err(differences) = compare(&transcripts[0], &transcripts[1], &allowed) {
        errors.push(differences.to_string());
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

fn all_steps(script: &mut Script<'_>) -> Result<()> {
    steps::cluster(script)?;
    steps::topics(script)?;
    steps::settings(script)?;
    steps::cordoned_broker(script)?;
    reassigning::moves(script)?;
    reassigning::throttled(script)?;
    steps::elections(script)?;
    steps::offsets_and_log_dirs(script)?;
    groups::groups(script)?;
    steps::records(script)?;
    acls::acls(script)?;
    users::passwords(script)?;
    users::quotas(script)?;
    steps::replicas_are_equal(script)?;
    steps::admin_client(script)?;
    transactions::transactions(script)?;
    steps::a_broker_is_away(script)?;
    steps::unclean_election(script)?;
    steps::a_broker_is_removed(script)
}
