// SPDX-License-Identifier: Apache-2.0
//! Consumer instances with several replicas, which are killed or paused.

use std::thread;

use anyhow::{Result, ensure};
use odradek_harness::{DevCluster, ProxyProcess, TIMEOUT, eventually};
use rdkafka::Message as _;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::cluster::read_partition;
use super::consumers::{Instance, at, cluster_with, first_partition, write};

const TAKEOVERS: &str = "odradek_rest_proxy_takeovers_total";

fn replicas<const N: usize>(cluster: &DevCluster) -> Result<[ProxyProcess; N]> {
    ProxyProcess::start_replicas(&[], &["-b", &cluster.bootstrap()])
}

#[test]
fn a_takeover_continues_at_the_start_or_at_the_last_seek_or_commit() -> Result<()> {
    let cluster = cluster_with(1, "0\n")?;
    let mut proxies: [_; 2] = replicas(&cluster)?;
    let instance = Instance::subscribed(&proxies[0].api, "g", &json!({"auto.offset.reset": "latest"}))?;
    write(&cluster, 0, "1\n2\n3\n")?;
    assert_eq!(instance.through(&proxies[1].api).poll()?, [1, 2, 3]);
    assert!(proxies[1].metric(TAKEOVERS)? < 1.0, "the poll was not forwarded");
    let mut after_kill = || {
        proxies[0].restart()?;
        proxies.swap(0, 1);
        anyhow::Ok(instance.through(&proxies[0].api))
    };
    assert_eq!(after_kill()?.poll()?, [1, 2, 3], "latest was resolved again");
    instance.post("/offsets", &Value::Null)?;
    after_kill()?.post("/positions", &at(0))?;
    assert_eq!(after_kill()?.poll()?, [0, 1, 2, 3], "the seek follows the commit");
    instance.post("/offsets", &at(1))?;
    assert_eq!(after_kill()?.poll()?, [2, 3], "the commit follows the seek");
    assert_eq!(after_kill()?.code("DELETE", "", &Value::Null)?, 204);
    assert_eq!(after_kill()?.code("GET", "/records", &Value::Null)?, 40403);
    Ok(())
}

#[test]
fn a_partition_that_moves_before_its_first_commit_has_no_gap() -> Result<()> {
    let cluster = cluster_with(2, "0\n")?;
    let [one, other] = replicas(&cluster)?;
    let latest = json!({"auto.offset.reset": "latest"});
    let first = Instance::subscribed(&one.api, "g", &latest)?;
    first.wait_for_partitions(2)?;
    write(&cluster, 0, "1\n")?;
    write(&cluster, 1, "1\n")?;
    let second = Instance::subscribed(&other.api, "g", &latest)?;
    assert_eq!(second.poll()?, [1]);
    assert_eq!(first.code("DELETE", "", &Value::Null)?, 204);
    assert_eq!(second.poll()?, [1]);
    Ok(())
}

#[test]
fn one_of_racing_creations_and_takeovers_wins() -> Result<()> {
    let cluster = cluster_with(1, "0\n")?;
    let [mut holder, one, other] = replicas(&cluster)?;
    let race = |request: &str, body: &Value| {
        let mut responses = thread::scope(|scope| {
            let calls =
                [&one.api, &other.api, &one.api, &other.api].map(|api| scope.spawn(move || api.call(request, body)));
            calls.into_iter().map(|call| call.join().expect("a call does not panic")).collect::<Result<Vec<_>>>()
        })?;
        responses.sort_by_key(|(status, body)| (*status, body.as_array().map(Vec::len)));
        anyhow::Ok(responses)
    };
    for group in 0..10 {
        let responses = race(&format!("POST /consumers/{group}"), &json!({"name": "new"}))?;
        assert!(responses.iter().map(|(status, _)| *status).eq([200, 409, 409, 409]), "{responses:?}");
        Instance::subscribed(&holder.api, &group.to_string(), &json!({"name": "i"}))?;
    }
    holder.process.kill();
    for group in 0..10 {
        let responses = race(&format!("GET /consumers/{group}/instances/i/assignments"), &Value::Null)?;
        assert_eq!(responses, vec![(200, first_partition()); 4]);
    }
    assert_eq!((one.metric(TAKEOVERS)? + other.metric(TAKEOVERS)?) as u32, 10);
    Ok(())
}

#[test]
fn a_paused_holder_does_not_serve_its_old_position() -> Result<()> {
    let cluster = cluster_with(1, "0\n1\n")?;
    let [holder, other] = replicas(&cluster)?;
    let instance = Instance::subscribed(&holder.api, "g", &json!({"auto.commit.enable": true}))?;
    assert_eq!(instance.through(&other.api).poll()?, [0, 1]);
    holder.process.signal(Signal::STOP)?;
    instance.through(&other.api).post("/positions", &at(1))?;
    write(&cluster, 0, "2\n")?;
    holder.process.signal(Signal::CONT)?;
    let mut values = instance.poll()?;
    assert_eq!(instance.committed()?["offset"], 1);
    // A read from a bucket ends with its object.
    if values == [1] {
        values.extend(instance.poll()?);
    }
    assert_eq!(values, [1, 2]);
    Ok(())
}

#[test]
fn a_forwarded_poll_whose_caller_has_left_takes_no_records() -> Result<()> {
    let cluster = cluster_with(1, "0\n")?;
    let [holder, other] = replicas(&cluster)?;
    let instance = Instance::subscribed(&holder.api, "g", &json!({"name": "i", "auto.commit.enable": true}))?;
    assert_eq!(instance.poll()?, [0]);
    // Shorter than the poll.
    let wait_for_polls = |count| {
        eventually(std::time::Duration::from_secs(20), || {
            ensure!(
                holder.metric("odradek_rest_proxy_limit_used{limit=\"polls\"}")? as u32 == count,
                "not {count} polls"
            );
            Ok(())
        })
    };
    let mut connection = other.api.connect()?;
    connection.write_request("GET /consumers/g/instances/i/records?timeout=30000", b"")?;
    wait_for_polls(1)?;
    drop(connection);
    wait_for_polls(0)?;
    write(&cluster, 0, "1\n")?;
    assert_eq!(instance.poll()?, [1]);
    Ok(())
}

#[test]
fn a_poll_is_repeated_after_a_reset_but_not_after_a_regular_close() -> Result<()> {
    let cluster = cluster_with(1, &format!("0\n\"{}\"\n", "x".repeat(100_000)))?;
    let [holder, other] = replicas(&cluster)?;
    let closing = holder.api.with_header("Connection: close");
    for (group, api) in [("direct", &holder.api), ("closing", &closing), ("forwarded", &other.api)] {
        let instance = Instance::subscribed(&holder.api, group, &json!({"name": "i", "auto.commit.enable": true}))?;
        for _ in 0..2 {
            // A socket that is closed with unread bytes resets its connection.
            let mut connection = api.connect()?;
            connection.write_request(&format!("GET /consumers/{group}/instances/i/records?timeout=20000"), b"")?;
            assert_eq!(connection.read_head()?.status, 200);
        }
        assert_eq!(instance.through(api).poll()?, [0], "{group}");
        assert_eq!(instance.committed()?["offset"], 0, "{group}");
        assert_eq!(instance.get("/records?timeout=200")?, json!([]), "{group}");
        assert_eq!(instance.committed()?["offset"], 2, "{group}");
    }
    Ok(())
}

#[test]
fn a_reset_does_not_repeat_the_records_that_the_caller_has_committed() -> Result<()> {
    let cluster = cluster_with(1, &format!("0\n1\n2\n\"{}\"\n", "x".repeat(100_000)))?;
    let api = cluster.rest_proxy();
    let instance = Instance::subscribed(&api, "g", &json!({"name": "i"}))?;
    let mut connection = api.connect()?;
    connection.write_request("GET /consumers/g/instances/i/records?timeout=20000", b"")?;
    assert_eq!(connection.read_head()?.status, 200);
    instance.post("/offsets", &at(1))?;
    drop(connection);
    assert_eq!(instance.poll()?, [2]);
    Ok(())
}

#[test]
fn idle_and_orphaned_instances_end_but_not_in_strimzis_dialect() -> Result<()> {
    let cluster = cluster_with(1, "0\n")?;
    let [mut killed, other] =
        ProxyProcess::start_replicas(&[], &["-b", &cluster.bootstrap(), "--instance-timeout", "2s"])?;
    let strimzi = Instance::subscribed(&other.api, "g", &json!({"enable.auto.commit": false}))?;
    let orphan = Instance::create(&killed.api, "g", &Value::Null)?.through(&other.api);
    killed.process.kill();
    let unsubscribed = Instance::create(&other.api, "g", &json!({"enable.auto.commit": false}))?;
    let idle = Instance::create(&other.api, "g", &Value::Null)?;
    eventually(TIMEOUT, || {
        let records = read_partition(&cluster.bootstrap(), "_rest_consumers", 0)?;
        ensure!(records.iter().filter(|record| record.payload().is_none()).count() >= 3, "a tombstone is missing");
        Ok(())
    })?;
    for ended in [orphan, unsubscribed, idle] {
        assert_eq!(ended.code("GET", "/subscription", &Value::Null)?, 40403);
    }
    assert_eq!(strimzi.poll()?, [0]);
    Ok(())
}
