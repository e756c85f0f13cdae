// SPDX-License-Identifier: Apache-2.0
//! Tests of `odradek dev --brokers 3` with failing brokers.
use std::collections::BTreeSet;

use odradek_harness::{TIMEOUT, eventually, wait_until};
use odradek_wire::client::{ClientOptions, Connection};
use odradek_wire::messages::MetadataRequest;
use odradek_wire::requests;
use serde_json::Value;

use crate::process::{Dev, error_line, run};

fn controllers(brokers: &Value) -> Vec<i64> {
    let is_controller = |broker: &&Value| broker["controller"] == true;
    brokers.as_array().unwrap().iter().filter(is_controller).map(|broker| broker["id"].as_i64().unwrap()).collect()
}

fn states(brokers: &Value) -> Vec<&str> {
    brokers.as_array().unwrap().iter().map(|broker| broker["state"].as_str().unwrap()).collect()
}

/// Waits for another active controller than `before`; returns its id.
fn next_controller(dev: &Dev, before: i64) -> i64 {
    eventually(TIMEOUT, || {
        let brokers = dev.brokers(&["list"]);
        match controllers(&brokers)[..] {
            [controller] if controller != before => Ok(controller),
            _ => anyhow::bail!("no other controller: {brokers}"),
        }
    })
    .unwrap()
}

async fn create(address: &str, topic: &str, replicas: i16) -> i16 {
    let mut client = Connection::connect(address, ClientOptions::default()).await.unwrap();
    let create = requests::create_topic(topic, Some(6), Some(replicas), [], 20_000);
    client.call(create).await.unwrap().topics[0].error_code
}

#[test]
fn a_regular_stop_of_several_brokers_logs_no_warning_about_the_lease() {
    let output = run(&["dev", "--listen", "127.0.0.1:0", "--brokers", "3", "--exec", "--", "true"]);
    let log = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && !log.contains("Lease"), "{log}");
}

#[tokio::test]
async fn clients_get_the_addresses_of_the_listener_that_they_use() {
    let dev = Dev::start(&["--brokers", "2", "--extra-listener", "kafka:0"]);
    let extra = dev.ready["listeners"]["extra"].as_str().unwrap();
    assert!(extra.split(',').all(|address| address.starts_with("kafka:")), "{extra}");
    for addresses in [dev.bootstrap(), extra] {
        for address in addresses.split(',') {
            let address = address.replace("kafka", "127.0.0.1");
            let mut client = Connection::connect(&address, ClientOptions::default()).await.unwrap();
            let brokers = client.call(MetadataRequest::default()).await.unwrap().brokers;
            assert!(!brokers.is_empty());
            for broker in brokers {
                let expected = addresses.split(',').nth(usize::try_from(broker.node_id).unwrap()).unwrap();
                assert_eq!(format!("{}:{}", broker.host, broker.port), expected);
            }
        }
    }
    assert_eq!(dev.stop(), Some(0));
    for (value, code) in [("kafka", 2), (":19092", 2), ("kafka:65535", 1)] {
        let output = run(&["dev", "--listen", "127.0.0.1:0", "--brokers", "2", "--extra-listener", value]);
        assert_eq!(output.status.code(), Some(code), "{value}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("--extra-listener"), "{value}");
    }
}

#[tokio::test]
async fn a_cluster_of_three_brokers_survives_the_failure_of_each() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().to_str().unwrap();
    let arguments = ["--brokers", "3", "--racks", "a,b", "--data-dir", data];
    let dev = Dev::start(&arguments);
    let ready = dev.ready["brokers"].clone();
    let addresses: Vec<&str> =
        ready.as_array().unwrap().iter().map(|broker| broker["address"].as_str().unwrap()).collect();
    assert_eq!(addresses.iter().collect::<BTreeSet<_>>().len(), 3, "{ready}");
    assert_eq!(addresses.join(","), dev.bootstrap());
    assert_eq!((&ready[0]["rack"], &ready[1]["rack"], &ready[2]["rack"]), (&"a".into(), &"b".into(), &"a".into()));
    assert_eq!(states(&ready), ["running"; 3]);
    let [controller] = controllers(&ready)[..] else { panic!("not one controller: {ready}") };

    // All brokers forward requests to the controller.
    for (i, address) in addresses.iter().enumerate() {
        assert_eq!(create(address, &format!("by-{i}"), 3).await, 0, "through broker {i}");
    }
    let leaders = |brokers: &Value| -> Vec<i64> {
        brokers.as_array().unwrap().iter().map(|broker| broker["leaders"].as_i64().unwrap()).collect()
    };
    assert_eq!(leaders(&dev.brokers(&["list"])).iter().sum::<i64>(), 18);

    let victim = (controller + 1) % 3;
    let brokers = dev.brokers(&["kill", &victim.to_string()]);
    assert_eq!(states(&brokers).iter().filter(|state| **state == "running").count(), 2, "{brokers}");
    let other = usize::try_from((controller + 2) % 3).unwrap();
    assert_eq!(create(addresses[other], "without-one", 2).await, 0);
    let brokers = dev.brokers(&["restart", &victim.to_string()]);
    assert_eq!((states(&brokers), controllers(&brokers)), (vec!["running"; 3], vec![controller]));

    dev.brokers(&["kill", &controller.to_string()]);
    let next = next_controller(&dev, controller);
    assert_eq!(create(addresses[other], "under-another", 2).await, 0);
    dev.brokers(&["restart", &controller.to_string()]);

    // A paused controller is replaced, and steps down after it is resumed.
    dev.brokers(&["pause", &next.to_string()]);
    next_controller(&dev, next);
    dev.brokers(&["resume", &next.to_string()]);
    assert_eq!(states(&dev.brokers(&["list"])), ["running"; 3]);

    assert_eq!(dev.stop(), Some(0));
    let fewer = run(&["dev", "--listen", "127.0.0.1:0", "--brokers", "2", "--data-dir", data]);
    assert!(error_line(&fewer).contains("3 brokers"));
    let again = Dev::start(&arguments);
    assert_eq!(leaders(&again.brokers(&["list"])).iter().sum::<i64>(), 30);
    assert_eq!(again.stop(), Some(0));
}

#[test]
fn each_broker_of_a_rolling_restart_leads_nothing_when_its_stop_returns() {
    let dev = Dev::start(&["--brokers", "3"]);
    dev.ok(&["topic", "create", "t", "--partitions", "3", "--replicas", "3"]);
    for index in 0..3_usize {
        let id = index.to_string();
        wait_until("the previous broker is in sync", || {
            let topic = dev.json(&["broker", "describe", &((index + 2) % 3).to_string()])["topics"][0].take();
            topic["outOfSync"] == 0
        });
        let stopped = dev.brokers(&["stop", &id])[index].take();
        assert!(stopped["state"] == "stopped" && stopped["leaders"] == 0, "{stopped}");
        assert_eq!(states(&dev.brokers(&["restart", &id])), ["running"; 3]);
    }
    assert_eq!(dev.stop(), Some(0));
}
