// SPDX-License-Identifier: Apache-2.0
//! Streams groups (KIP-1071) with Kafka Streams' own programs. `ODRADEK_CHECK_KEEP=1` keeps their logs.

use crate::consumer_groups::group::Group;
use crate::exactly_once::topic::Topic;
use crate::streams::counts::{Counts, TIMEOUT};
use crate::streams::program::{CLASSIC_PROTOCOL, Instance, STREAMS_PROTOCOL, StreamsProgram};
use crate::streams::smoke_test;
use crate::streams::word_count::{self, WordCount};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::kills;
use odradek_harness::tools::{CONSUMER_GROUPS, STREAMS_GROUPS};
use odradek_harness::{JavaTools, eventually};

const BROKER_SETTINGS: [(&str, &str); 9] = [
    ("group.streams.min.session.timeout.ms", "10000"),
    ("group.streams.session.timeout.ms", "10000"),
    ("group.streams.min.heartbeat.interval.ms", "2000"),
    ("group.streams.heartbeat.interval.ms", "2000"),
    ("group.streams.num.standby.replicas", "1"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "4"),
    ("default.replication.factor", "3"),
];

/// Counts the keys of its source twice, with a store in memory and one on disk. It refuses to start without these settings.
const STANDBY_TEST: StreamsProgram = StreamsProgram {
    main_class: "org.apache.kafka.streams.tests.StreamsStandByReplicaTest",
    arguments: &["application.id=standby,sourceTopic=keys,sinkTopic1=from-memory,sinkTopic2=from-disk,\
                  consumer.max.poll.interval.ms=300000,producer.retries=2147483647,\
                  producer.request.timeout.ms=30000,producer.max.block.ms=60000"],
};
const STATIC_MEMBER: StreamsProgram =
    StreamsProgram { main_class: "org.apache.kafka.streams.tests.StaticMemberTestClient", arguments: &[] };
const TASKS: i32 = 6;

#[test]
#[ignore = "takes minutes: make check-groups"]
fn word_count_demo_counts_each_word_once_while_it_and_brokers_are_killed() -> Result<()> {
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    word_count::check_with_kills(&mut brokers, STREAMS_PROTOCOL)?;
    Group::new(&brokers.bootstrap(), word_count::GROUP)?.wait_for_type("Streams")
}

#[test]
#[ignore = "takes minutes: make check-groups"]
fn smoke_test_succeeds_while_a_processor_and_brokers_are_killed() -> Result<()> {
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    smoke_test::check_with_kills(&mut brokers, STREAMS_PROTOCOL)?;
    Group::new(&brokers.bootstrap(), smoke_test::GROUP)?.wait_for_type("Streams")
}

/// The numbers of active and standby tasks that an instance has printed after its last rebalance.
fn printed_tasks(instance: &Instance) -> Result<(i32, i32)> {
    let output = instance.output()?;
    // A logged exception has no line end.
    let last = output.lines().rev().find_map(|line| line.split_once("ACTIVE_TASKS:")?.1.split_once(" STANDBY_TASKS:"));
    let (active, standby) = last.with_context(|| format!("no tasks: {}", instance.process.log_tail()))?;
    Ok((active.parse()?, standby.parse()?))
}

/// Sends records until the active tasks are balanced, and there are as many standby tasks, or none with a single instance.
#[expect(clippy::print_stdout, reason = "the schedule of a run helps to diagnose its failure")]
fn send_until_balanced(counts: &mut Counts, instances: &[Instance]) -> Result<()> {
    eventually(TIMEOUT, || {
        (0..101).try_for_each(|key| counts.send(&key.to_string()))?;
        let (active, standby): (Vec<i32>, Vec<i32>) = instances.iter().map(printed_tasks).collect::<Result<_>>()?;
        ensure!(active.iter().all(|tasks| *tasks == TASKS / instances.len() as i32), "active tasks: {active:?}");
        let expected = if instances.len() == 1 { 0 } else { TASKS };
        ensure!(standby.iter().sum::<i32>() == expected, "standby tasks: {standby:?}");
        println!("{active:?} active and {standby:?} standby tasks after {} records", counts.sent);
        Ok(())
    })
}

#[test]
#[ignore = "takes minutes: make check-groups"]
fn standby_tasks_take_over_while_instances_and_brokers_are_killed() -> Result<()> {
    let mut brokers = kills::start_brokers_with(&BROKER_SETTINGS)?;
    let bootstrap = brokers.bootstrap();
    let create = |name| Topic::create(&bootstrap, name, TASKS);
    let mut counts = Counts::new(&create("keys")?)?;
    let outputs = [create("from-memory")?, create("from-disk")?];
    let start = || STANDBY_TEST.start(&bootstrap, STREAMS_PROTOCOL);
    let mut instances = [start()?, start()?, start()?];
    send_until_balanced(&mut counts, &instances)?;
    kills::kill_during(&mut brokers, || {
        for last in [2, 1] {
            instances[last].kill()?;
            send_until_balanced(&mut counts, &instances[..last])?;
        }
        for last in [1, 2] {
            instances[last].start_again()?;
            send_until_balanced(&mut counts, &instances[..=last])?;
        }
        outputs.iter().try_for_each(|output| {
            counts.check(output, |value| Ok(std::str::from_utf8(value)?.parse()?), &mut instances)
        })
    })?;
    Group::new(&bootstrap, "standby")?.wait_for_type("Streams")
}

/// Waits until the group has this state and number of members. Returns the tool's output, which has the epochs.
fn wait_for_state(tools: &mut JavaTools, tool: &str, group: &Group, state: &str, members: usize) -> Result<String> {
    let arguments = ["--bootstrap-server", &group.bootstrap, "--describe", "--group", group.id, "--state", "--verbose"];
    eventually(TIMEOUT, || {
        let output = tools.expect_success(tool, &arguments, "")?.stdout;
        let has_members = output.trim_end().ends_with(&format!(" {members}"));
        ensure!(output.contains(state) && has_members, "not {state} with {members} members: {output}");
        Ok(output)
    })
}

#[test]
#[ignore = "needs Kafka Streams: make check-groups"]
fn offsets_survive_the_change_from_the_classic_protocol_and_back() -> Result<()> {
    let (mut tools, brokers) = (JavaTools::start()?, kills::start_brokers_with(&BROKER_SETTINGS)?);
    let group = Group::new(&brokers.bootstrap(), word_count::GROUP)?;
    let mut words = WordCount::create_topics(&group.bootstrap)?;
    let classic = (CLASSIC_PROTOCOL, "Classic", CONSUMER_GROUPS);
    for (protocol, group_type, tool) in [classic, (STREAMS_PROTOCOL, "Streams", STREAMS_GROUPS), classic] {
        let mut instances = [word_count::PROGRAM.start(&group.bootstrap, protocol)?];
        // Without its offsets, the program would count the earlier lines again.
        words.send(100)?;
        words.check(&mut instances)?;
        instances[0].terminate()?;
        group.wait_for_type(group_type)?;
        wait_for_state(&mut tools, tool, &group, "Empty", 0)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs Kafka Streams: make check-groups"]
fn a_static_member_restarts_without_a_rebalance() -> Result<()> {
    // The default session timeout leaves time for the restart.
    let (mut tools, brokers) = (JavaTools::start()?, kills::start_brokers()?);
    let group = Group::new(&brokers.bootstrap(), "StaticMemberTestClient")?;
    let mut counts = Counts::new(&Topic::create(&group.bootstrap, "keys", TASKS)?)?;
    // Without a store on disk each start has a new process id, which causes a rebalance.
    let settings = format!("{STREAMS_PROTOCOL}\ninput.topic=keys\npersistent.process.id.store.enabled=true");
    let start = |id| STATIC_MEMBER.start(&group.bootstrap, &format!("{settings}\ngroup.instance.id={id}"));
    let (mut restarted, mut other) = (start("restarted")?, start("other")?);
    let mut wait_until_processing = |instance: &Instance| {
        eventually(TIMEOUT, || {
            counts.send(&counts.sent.to_string())?;
            ensure!(instance.output()?.contains("PROCESSED"), "no record: {}", instance.process.log_tail());
            Ok(())
        })?;
        wait_for_state(&mut tools, STREAMS_GROUPS, &group, "Stable", 2)
    };
    let before = wait_until_processing(&restarted)?;
    restarted.terminate()?;
    restarted.start_again()?;
    let after = wait_until_processing(&restarted)?;
    ensure!(before == after, "the epochs have changed:\n{before}{after}");
    other.check_running()
}
