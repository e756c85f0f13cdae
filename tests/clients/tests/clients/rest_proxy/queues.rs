// SPDX-License-Identifier: Apache-2.0
//! Queues over HTTP: `receive` and `acknowledge`.

mod push;

use std::collections::BTreeSet;
use std::process::Command;
use std::thread;

use anyhow::{Result, ensure};
use odradek_harness::documented::read_steps;
use odradek_harness::{DevCluster, ProxyApi, ProxyProcess, TIMEOUT, eventually, program};
use serde_json::{Value, json};

use super::cluster::{PASSWORD, SecuredCluster, odradek};

const RECEIVE: &str = "POST /api/v1/queues/q/receive";
const ACKNOWLEDGE: &str = "POST /api/v1/queues/q/acknowledge";

/// A cluster with the queue `q` on the topic `t`, of which each broker leads one partition.
fn start(brokers: u16, lock_ms: u32) -> Result<DevCluster> {
    let settings = [("offsets.topic.num.partitions", "1"), ("share.coordinator.state.topic.num.partitions", "1")];
    let dev = DevCluster::start(brokers, &settings)?;
    create_queue(&dev.bootstrap(), brokers, lock_ms)?;
    Ok(dev)
}

fn create_queue(bootstrap: &str, partitions: u16, lock_ms: u32) -> Result<()> {
    odradek(bootstrap, &format!("topic create t --partitions={partitions}"), "")?;
    let settings = format!("--set=share.auto.offset.reset=earliest --set=share.record.lock.duration.ms={lock_ms}");
    odradek(bootstrap, &format!("group alter q {settings}"), "").map(drop)
}

/// Waits for these numbers of waiting, locked and dead jobs. Returns the state of the group.
fn await_jobs(dev: &DevCluster, expected: [i64; 3]) -> Result<Value> {
    eventually(TIMEOUT, || {
        let group: Value = serde_json::from_str(&odradek(&dev.bootstrap(), "group describe q -o json", "")?)?;
        let found = ["waiting", "locked", "dead"].map(|state| group["queue"][state].clone());
        ensure!(found == expected, "{}", group["queue"]);
        Ok(group["state"].clone())
    })
}

fn receive(api: &ProxyApi, max: usize, wait_ms: u32) -> Result<Vec<Value>> {
    let mut response = api.succeed(RECEIVE, &json!({"topic": "t", "max": max, "waitMs": wait_ms}))?;
    Ok(serde_json::from_value(response["records"].take())?)
}

fn take(api: &ProxyApi) -> Result<Value> {
    let mut jobs = receive(api, 1, 30_000)?;
    ensure!(jobs.len() == 1, "{jobs:?}");
    Ok(jobs.remove(0))
}

fn fields(objects: &[Value], name: &str) -> Vec<Value> {
    objects.iter().map(|object| object[name].clone()).collect()
}

/// The status of the request, followed by that of each receipt.
fn acknowledge(api: &ProxyApi, lists: &Value) -> Result<Vec<Value>> {
    let (status, response) = api.call(ACKNOWLEDGE, lists)?;
    let results = response["results"].as_array().map(|results| fields(results, "status"));
    Ok([vec![status.into()], results.unwrap_or_default()].concat())
}

#[test]
fn each_receipt_has_its_own_outcome_and_answer() -> Result<()> {
    let dev = start(1, 60_000)?;
    let api = dev.rest_proxy();
    odradek(&dev.bootstrap(), "produce t", "a\nb\nc\nd\ne\n")?;
    let jobs = receive(&api, 4, 30_000)?;
    assert_eq!(fields(&jobs, "value"), ["a", "b", "c", "d"]);
    await_jobs(&dev, [1, 4, 0])?;
    let old = fields(&jobs, "receipt");
    let lists = json!({"accept": [old[0]], "release": [old[1]], "reject": [old[2]], "renew": [old[3]]});
    assert_eq!(
        api.succeed(ACKNOWLEDGE, &lists)?["results"][3],
        json!({"receipt": old[3], "status": 200, "lockMs": 60_000})
    );
    await_jobs(&dev, [2, 1, 1])?;

    let again = take(&api)?;
    assert_eq!(json!([again["value"], again["deliveryCount"]]), json!(["b", 2]));
    assert_eq!(api.call("POST /api/v1/queues/other/acknowledge", &json!({"accept": [old[3]]}))?.0, 410);
    assert_eq!(acknowledge(&api, &json!({"accept": [old[1], old[3], old[3], "x"]}))?, [410, 410, 200, 410, 400]);
    await_jobs(&dev, [1, 1, 1])?;
    assert_eq!(acknowledge(&api, &json!({"accept": vec![""; 1001]}))?, [400]);
    assert_eq!(api.call(RECEIVE, &json!({"topic": "t", "max": 0}))?.0, 400);
    assert_eq!(api.call(RECEIVE, &json!({"topic": "missing"}))?.0, 404);
    odradek(&dev.bootstrap(), "group reset classic --offsets=t-0=1", "")?;
    assert_eq!(api.call("POST /api/v1/queues/classic/receive", &json!({"topic": "t"}))?.0, 409);
    Ok(())
}

#[test]
fn the_receipt_of_an_expired_lock_does_not_finish_the_next_delivery() -> Result<()> {
    let dev = start(1, 1000)?;
    let api = dev.rest_proxy();
    odradek(&dev.bootstrap(), "produce t", "a\n")?;
    let jobs = [take(&api)?, take(&api)?];
    assert_eq!(acknowledge(&api, &json!({"accept": [jobs[0]["receipt"]]}))?, [410, 410]);
    let last = take(&api)?;
    assert_eq!(last["deliveryCount"], 3);
    // Without a next delivery, a late accept counts.
    await_jobs(&dev, [1, 0, 0])?;
    assert_eq!(acknowledge(&api, &json!({"renew": [last["receipt"]]}))?, [410, 410]);
    assert_eq!(acknowledge(&api, &json!({"accept": [last["receipt"]]}))?, [200, 200]);
    await_jobs(&dev, [0; 3]).map(drop)
}

#[test]
fn a_job_that_no_caller_got_keeps_its_attempt() -> Result<()> {
    let dev = start(1, 60_000)?;
    let api = dev.rest_proxy();
    assert!(receive(&api, 1, 0)?.is_empty());
    for _ in 0..3 {
        let mut leaving = api.connect()?;
        leaving.write_request(RECEIVE, br#"{"topic": "t", "waitMs": 30000}"#)?;
        assert!(receive(&api, 1, 50)?.is_empty());
        drop(leaving);
        odradek(&dev.bootstrap(), "produce t", "a\n")?;
        let job = take(&api)?;
        assert_eq!(job["deliveryCount"], 1);
        api.succeed(ACKNOWLEDGE, &json!({"accept": [job["receipt"]]}))?;
    }
    // One fetch has more than one response can hold.
    odradek(&dev.bootstrap(), "topic alter t --set=compression.type=zstd", "")?;
    odradek(&dev.bootstrap(), "produce t", &format!("{}\n", "x".repeat(900_000)).repeat(5))?;
    let mut counts = Vec::new();
    while counts.len() < 5 {
        // Four jobs fit, but a slow proxy stops converting them after a second.
        let jobs = receive(&api, 100, 30_000)?;
        assert!((1..=4).contains(&jobs.len()), "{} jobs", jobs.len());
        counts.extend(fields(&jobs, "deliveryCount"));
    }
    assert_eq!(counts, [1; 5]);
    Ok(())
}

#[test]
fn workers_of_two_replicas_get_each_job_of_three_leaders_once() -> Result<()> {
    let dev = start(3, 60_000)?;
    let replicas: [_; 2] = ProxyProcess::start_replicas(&[], &["-b", &dev.bootstrap()])?;
    for partition in 0..3 {
        odradek(&dev.bootstrap(), &format!("produce t -p{partition}"), &"a\n".repeat(20))?;
    }
    let work = |worker: usize| -> Result<Vec<Value>> {
        let mut done = Vec::new();
        while done.len() < 9 {
            let jobs = receive(&replicas[worker % 2].api, (9 - done.len()).min(worker), 30_000)?;
            ensure!(!jobs.is_empty(), "no job is left");
            replicas[1 - worker % 2].api.succeed(ACKNOWLEDGE, &json!({"accept": fields(&jobs, "receipt")}))?;
            done.extend(jobs);
        }
        Ok(done)
    };
    let done = thread::scope(|scope| {
        [1, 2, 3, 4, 5, 6].map(|worker| scope.spawn(move || work(worker))).map(|worker| worker.join().unwrap())
    });
    let done = done.into_iter().collect::<Result<Vec<_>>>()?.concat();
    assert_eq!(fields(&done, "deliveryCount"), [1; 54]);
    assert_eq!(
        done.iter().map(|job| (job["partition"].as_i64(), job["offset"].as_i64())).collect::<BTreeSet<_>>().len(),
        54
    );
    await_jobs(&dev, [6, 0, 0]).map(drop)
}

#[test]
fn the_jobs_of_a_replica_that_is_gone_are_delivered_again() -> Result<()> {
    let dev = start(1, 60_000)?;
    let [mut killed, mut stopped] = ProxyProcess::start_replicas(&[], &["-b", &dev.bootstrap()])?;
    odradek(&dev.bootstrap(), "produce t", "a\nb\n")?;
    let receipts = fields(&[take(&killed.api)?, take(&stopped.api)?], "receipt");
    assert_eq!(stopped.api.succeed(ACKNOWLEDGE, &json!({"renew": receipts}))?["results"][0]["lockMs"], 60_000);
    killed.process.kill();
    await_jobs(&dev, [1, 1, 0])?;
    assert_eq!(acknowledge(&stopped.api, &json!({"accept": receipts}))?, [410, 410, 200]);
    assert_eq!(take(&stopped.api)?["deliveryCount"], 2);

    let mut waiting = stopped.api.connect()?;
    waiting.write_request(RECEIVE, br#"{"topic": "t", "waitMs": 30000}"#)?;
    assert!(receive(&stopped.api, 1, 0)?.is_empty());
    assert!(stopped.process.terminate(TIMEOUT)?.0.success());
    assert_eq!(waiting.read_response()?.json(), json!({"records": []}));
    await_jobs(&dev, [1, 0, 0]).map(drop)
}

#[test]
fn a_receipt_belongs_to_its_account_with_any_credential() -> Result<()> {
    let cluster = SecuredCluster::start(&["alice", "bob"])?;
    create_queue(&cluster.open, 1, 60_000)?;
    odradek(&cluster.open, "produce t", "a\n")?;
    let config = cluster.properties("proxy")?.display().to_string();
    let [one, other] = ProxyProcess::start_replicas(&[], &["--login", "--command-config", &config])?;
    let [alice, bob] = ["alice", "bob"].map(|user| one.api.with_password(user, PASSWORD));
    for acl in ["describe --topic t", "read --group q", "read --topic t"] {
        assert_eq!(alice.call(RECEIVE, &json!({"topic": "t"}))?.0, 403, "without {acl}");
        cluster.allow("alice", acl)?;
        cluster.allow("bob", acl)?;
    }
    let accept = json!({"accept": [take(&alice)?["receipt"]]});
    assert!(receive(&bob, 1, 0)?.is_empty());
    assert_eq!(acknowledge(&bob, &accept)?, [410, 410]);
    assert_eq!(acknowledge(&other.api.with_password("bob", PASSWORD), &accept)?, [410, 410]);
    let token = format!("Authorization: Bearer {}", cluster.provider.token("kafka")?);
    assert_eq!(acknowledge(&other.api.with_header(&token), &accept)?, [200, 200]);
    Ok(())
}

#[test]
#[ignore = "long: make check-rest-proxy"]
fn a_queue_follows_its_topic_and_brokers_and_leaves_the_group_when_idle() -> Result<()> {
    let dev = start(3, 60_000)?;
    let api = dev.rest_proxy();
    let pass = |partition: i32| {
        odradek(&dev.bootstrap(), &format!("produce t -p{partition}"), "a\n")?;
        let job = take(&api)?;
        assert_eq!(json!([job["partition"], job["deliveryCount"]]), json!([partition, 1]));
        api.succeed(ACKNOWLEDGE, &json!({"accept": [job["receipt"]]})).map(drop)
    };
    pass(0)?;
    odradek(&dev.bootstrap(), "topic alter t --partitions=4 --yes", "")?;
    pass(3)?;
    odradek(&dev.bootstrap(), "topic delete t --yes", "")?;
    assert_eq!(api.call(RECEIVE, &json!({"topic": "t", "waitMs": 30_000}))?.0, 404);
    create_queue(&dev.bootstrap(), 3, 60_000)?;
    (0..3).try_for_each(pass)?;
    dev.kill(1)?;
    (0..3).try_for_each(pass)?;
    eventually(TIMEOUT, || {
        ensure!(await_jobs(&dev, [0; 3])? == "Empty", "the proxy is still a member");
        Ok(())
    })?;
    pass(0)
}

#[test]
#[ignore = "needs curl: make test-all"]
fn the_requests_of_the_guide_run() -> Result<()> {
    let dev = start(1, 60_000)?;
    let step = read_steps("docs/guides/queues.md")?.into_iter().find(|step| step.heading == "Work over HTTP").unwrap();
    let commands = step.commands.replace("localhost:8082", &dev.rest_proxy().url()).replace("odradek ", "\"$0\" ");
    let mut shell = Command::new("bash");
    shell.args(["-ec", &commands]).arg(program("odradek", "ODRADEK_BIN")?).current_dir(dev.folder());
    let output = shell.env("ODRADEK_BOOTSTRAP_SERVER", dev.bootstrap()).env("no_proxy", "*").output()?;
    step.check_output(&String::from_utf8([output.stdout, output.stderr].concat())?)
}
