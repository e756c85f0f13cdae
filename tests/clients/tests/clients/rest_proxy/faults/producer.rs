// SPDX-License-Identifier: Apache-2.0
//! The producer that the callers of a proxy share: retries, throttling, changed topics, and dead brokers.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{DevCluster, ProxyApi, ProxyProcess, TIMEOUT, eventually};
use serde_json::{Value, json};

use super::callers::{TOPIC, Writer};
use super::checkers::Log;
use super::relay::{Fault, RelayedBroker};
use crate::rest_proxy::cluster::odradek;

fn write(api: &ProxyApi, records: impl IntoIterator<Item = Value>) -> Result<(u16, Value)> {
    api.call(&format!("POST /topics/{TOPIC}"), &json!({"records": Value::from_iter(records)}))
}

#[test]
fn a_repeated_batch_is_written_once_and_a_throttled_producer_waits() -> Result<()> {
    let broker = RelayedBroker::start()?;
    let (proxy, mut writer) = (ProxyProcess::start(&["-b", &broker.relayed])?, Writer::new(0));
    broker.set_faults(&[Fault::Disconnect; 3]);
    writer.write_to(&proxy.api, 1, &[])?;
    let (start, throttle) = (Instant::now(), Duration::from_secs(1));
    assert_eq!(broker.set_faults(&[Fault::Throttle(throttle)]), 0);
    writer.write_to(&proxy.api, 1, &[])?;
    writer.write_to(&proxy.api, 1, &[])?;
    assert!(start.elapsed() >= throttle);
    assert_eq!(writer.failures, 0);
    Log::read(&broker.direct, TOPIC, 1)?.check_writes(&writer.acknowledged)
}

#[test]
fn only_the_culprits_of_a_refused_batch_fail() -> Result<()> {
    let dev = DevCluster::start(1, &[])?;
    native::create_topic(&dev.bootstrap(), TOPIC, 1, &[("cleanup.policy", "compact"), ("max.message.bytes", "2000")])?;
    let key = |value: u64| match value % 50 {
        7 => Value::Null,
        30 => json!("k".repeat(3000)),
        _ => json!(value),
    };
    let (status, body) = write(&dev.rest_proxy(), (0..500).map(|value| json!({"key": key(value), "value": value})))?;
    assert!((400..500).contains(&status), "{status}");
    let result = |value: u64| Some((value, Some((0, body["offsets"][value as usize]["offset"].as_u64()? as usize))));
    let acknowledged: Vec<_> = (0..500).filter_map(result).collect();
    let log = Log::read(&dev.bootstrap(), TOPIC, 1)?;
    assert_eq!((acknowledged.len(), log.ends()), (480, vec![480]), "{body}");
    log.check_writes(&acknowledged)
}

#[test]
fn writes_follow_a_topic_that_grows_is_recreated_and_is_deleted() -> Result<()> {
    let dev = DevCluster::start(1, &[("auto.create.topics.enable", "false")])?;
    let (api, bootstrap) = (&dev.rest_proxy(), &dev.bootstrap());
    let keyed = || (0..40).map(|value| json!({"key": value, "value": value}));
    native::create_topic(bootstrap, TOPIC, 2, &[])?;
    assert_eq!(write(api, keyed())?.0, 200);
    let last = || [json!({"partition": 0, "value": 0}), json!({"partition": 3, "value": 0})];
    assert_eq!(write(api, last())?.1["error_code"], 40402);
    odradek(bootstrap, &format!("topic alter {TOPIC} --partitions 4 --yes"), "")?;
    assert_eq!(write(api, last())?.0, 200);
    assert_eq!(Log::read(bootstrap, TOPIC, 4)?.ends().iter().sum::<usize>(), 42);

    native::delete_topic(bootstrap, TOPIC)?;
    native::create_topic(bootstrap, TOPIC, 1, &[])?;
    assert_eq!(write(api, keyed())?.0, 200);
    Log::read(bootstrap, TOPIC, 1)?.check_writes(&(0..40).map(|value| (value, None)).collect::<Vec<_>>())?;

    native::delete_topic(bootstrap, TOPIC)?;
    assert_eq!(write(api, keyed())?.1["error_code"], 40401);
    Ok(())
}

#[test]
fn a_partition_without_a_leader_holds_back_no_other() -> Result<()> {
    let dev = DevCluster::start(3, &[])?;
    odradek(&dev.bootstrap(), &format!("topic create {TOPIC} --partitions 3 --replicas 1"), "")?;
    let api = &dev.rest_proxy();
    Writer::new(1).write_to(api, 3, &[])?;
    let leader = || api.get(&format!("/topics/{TOPIC}/partitions/0"))?["leader"].as_i64().context("no leader");
    let victim = leader()? as i32;
    dev.kill(victim)?;
    let mut waiting = api.connect()?;
    waiting.write_request(&format!("POST /topics/{TOPIC}/partitions/0"), br#"{"records":[{"value":0}]}"#)?;
    eventually(TIMEOUT, || {
        ensure!(leader().ok() != Some(victim.into()), "the killed broker still leads");
        Ok(())
    })?;
    for value in 1..10 {
        let (status, body) =
            write(api, [json!({"partition": 1 + value % 2, "value": value}), json!({"value": 10 + value})])?;
        assert_eq!(status, 200, "{body}");
    }
    // The first write is still open, so the others have not waited for it.
    dev.restart(victim)?;
    assert_eq!(waiting.read_response()?.status, 200);
    Ok(())
}
