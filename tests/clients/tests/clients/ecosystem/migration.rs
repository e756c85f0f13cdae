// SPDX-License-Identifier: Apache-2.0
//! Moves topics, users, ACLs, quotas and running clients from Apache Kafka to Odradek, and the clients back.
//! The commands are those of docs/guides/migrate.md and docs/guides/mirror-maker.md; a command on these pages that does not run
//! here is an error. This file has the way with MirrorMaker 2, and `same_offsets` the way with a mirror.

mod clients;
mod mirror;
mod same_offsets;
mod schemas;
mod shell;

use anyhow::{Context, Result, ensure};
use clients::{Run, Stopped, connection};
use mirror::Mirror;
use odradek_harness::{Broker, Flavor, Process, StartOptions, TLS_AND_SCRAM};
use serde::Deserialize;
use shell::{Page, Shell, wait};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long the page waits until the offsets of a group have arrived.
const OFFSETS_ARRIVE: Duration = Duration::from_secs(10);
/// The output of `remaining.sh` when the three partitions of `orders` are copied.
const NOTHING_REMAINS: &str = "[0,0,0]\n";

/// The broker itself is `client`, and `ANONYMOUS` for its controller.
const KAFKA_SETTINGS: [(&str, &str); 3] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:client;User:ANONYMOUS"),
    ("log.retention.hours", "720"),
];

/// What Kafka has before the move. The first records of `orders` are deleted, so that all offsets of the copy differ.
const KAFKA_CONTENT: &str = r#"
export ODRADEK_COMMAND_CONFIG=admin.properties
odradek topic create orders --partitions 3 --set retention.ms=700000000
odradek topic create Audit_Log --set cleanup.policy=compact
odradek topic create imports
odradek topic create imports-archive
seq 900 | sed 's/$/:old/' | odradek produce orders --key-separator :
echo '{"version": 1, "partitions": [{"topic": "orders", "partition": 0, "offset": 100},
  {"topic": "orders", "partition": 1, "offset": -1}, {"topic": "orders", "partition": 2, "offset": 7}]}' >deleted.json
kafka-delete-records.sh $CONNECTION --offset-json-file deleted.json
for user in migration shop billing importer Auditor; do
  echo "$user-secret" | odradek user create $user
  sed "s/\"client/\"$user/g" admin.properties >$user.kafka.properties
done
cp migration.kafka.properties kafka.properties
odradek acl create --principal User:migration --operation all --cluster
odradek acl create --principal User:migration --operation all --topic '*'
odradek acl create --principal User:migration --operation all --group '*'
odradek acl create --principal User:shop --operation write --topic orders
odradek acl create --principal User:billing --operation read --topic orders
odradek acl create --principal User:billing --operation read --group billing
odradek acl create --principal User:importer --operation write --topic imports --prefixed
odradek acl create --principal User:importer --operation write --topic imports-archive --deny
odradek acl create --principal User:Auditor --operation read --topic Audit_Log
odradek acl create --principal 'User:*' --operation alter-configs --topic Audit_Log --deny
kafka-configs.sh $CONNECTION --alter --entity-type users --entity-name importer --add-config producer_byte_rate=20000
kafka-configs.sh $CONNECTION --alter --entity-type clients --entity-name reports --add-config consumer_byte_rate=50000
echo before:1 | odradek produce Audit_Log --key-separator :
mkdir passwords
printf billing-secret >passwords/billing
"#;

/// A record, as `odradek consume` prints it.
#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Record {
    partition: i32,
    timestamp: i64,
    key: String,
    value: String,
}

/// The page, and the shell in which its commands run.
struct Migration {
    page: Page,
    shell: Shell,
}

impl Migration {
    /// Runs the block of the page that contains `part`.
    fn follow(&self, part: &str) -> Result<String> {
        self.shell.run(self.page.block(part)?)
    }

    /// Runs the block that applies a file with Connectors.
    fn apply(&self, mirror: &Mirror<'_>, file: &str) -> Result<()> {
        self.follow(&format!("apply --namespace events -f {file}"))?;
        mirror.apply(file)
    }

    /// Step 1. Returns the lines on the standard error.
    fn convert(&self) -> Result<String> {
        // Each command has the exit code 1, since the resources lack a user and two ACLs.
        let block = self.page.block("--from-bootstrap")?;
        let status = self.shell.run(&format!("set +e\nexec 2>findings\n{block}\necho $?"))?;
        let findings = self.shell.read("findings")?;
        ensure!(status == "1\n", "exit code {status}: {findings}");
        for expected in [
            "lost: cluster: log.retention.hours: is 720",
            "lost: user shop: needs a new password",
            "SECURITY: user Auditor: ",
            "SECURITY: ACL of User:*: Deny AlterConfigs on Topic Audit_Log: ",
            "lost: quota of client-id reports: consumer_byte_rate: ",
        ] {
            ensure!(findings.contains(expected), "no {expected:?} in {findings}");
        }
        ensure!(!findings.contains("billing: needs a new password"), "{findings}");
        let written = self.shell.run("cat findings resources/* secrets.sh access.sh")?;
        ensure!(!written.contains("-secret"), "a password was written: {written}");
        self.shell.write("resources/cluster.yaml", self.page.block("kind: Cluster")?)?;
        Ok(findings)
    }

    /// Step 2.
    fn start_odradek(&self) -> Result<Process> {
        self.follow("kubectl apply -f resources")?;
        self.shell.write("applied/mirror.yaml", &mirror::user(&self.shell)?.to_string())?;
        let command = "odradek dev --file applied --users-dir users --data-dir data --listen localhost:0 --no-console";
        let odradek = self.shell.start(command, "odradek.log")?;
        self.shell.repeat("cat odradek.log", |log| log.contains("odradek dev is ready"))?;
        self.follow("kubectl get secret")?;
        // The script asks for the password of Auditor.
        self.shell.run(&format!("exec <<<Auditor-secret\n{}", self.page.block("bash access.sh")?))?;
        Ok(odradek)
    }

    /// Steps 1 and 2 with MirrorMaker.
    fn copy(&self) -> Result<Mirror<'_>> {
        self.follow("kubectl create secret")?;
        let mirror = Mirror::start(&self.shell)?;
        self.apply(&mirror, "mirror-maker.yaml")?;
        self.shell.write("remaining.sh", self.page.block("usage: sh remaining.sh")?)?;
        let has_caught_up = |output: &str| {
            serde_json::from_str::<[i64; 3]>(output).is_ok_and(|remaining| remaining.iter().all(|count| *count < 100))
        };
        self.shell.repeat(self.page.block("remaining.sh kafka mirror-records orders")?, has_caught_up)?;
        Ok(mirror)
    }

    /// The first three steps of the return.
    fn copy_back(&self, mirror: &Mirror<'_>) -> Result<()> {
        for change in [",orders", "Running/' mirror-maker.yaml"] {
            self.follow(change)?;
            self.apply(mirror, "mirror-maker.yaml")?;
        }
        self.follow("> return.yaml")?;
        self.apply(mirror, "return.yaml")?;
        self.follow("--set position.json")?;
        self.follow("Running/' return.yaml")?;
        self.apply(mirror, "return.yaml")
    }

    /// Step 3 with MirrorMaker, to the cluster of this name.
    fn move_consumer(&self, consumer: Run, target: &str, settings: &str, number: u32) -> Result<(Stopped, Run)> {
        let describe = self.page.block(&format!("group describe billing --command-config {target}"))?.trim();
        let committed = || -> Result<i64> {
            let sum = self.shell.run(&format!("{describe} --output json | jq '[.partitions[].committed] | add'"))?;
            sum.trim().parse().with_context(|| format!("the group has committed {sum}"))
        };
        // The first change may be from the time in which the copy was behind.
        let mut last = wait("the group has offsets", committed)?;
        for _ in 0..2 {
            last = wait("the offsets rise", || Some(committed()?).filter(|now| *now > last).context("no change"))?;
        }
        let stopped = consumer.stop()?;
        std::thread::sleep(OFFSETS_ARRIVE);
        Ok((stopped, Run::consumer(&self.shell, settings, number)?))
    }

    /// All records of `orders` in the cluster of this name, ordered by partition and offset.
    fn orders(&self, cluster: &str) -> Result<Vec<Record>> {
        let lines = self.shell.run(&format!("odradek consume orders --exit-at-end -o json {}", account(cluster)))?;
        let mut records = lines.lines().map(serde_json::from_str).collect::<Result<Vec<Record>, _>>()?;
        records.sort_by_key(|record| record.partition);
        Ok(records)
    }

    /// Checks that both clusters have the same topics, ACLs and quotas, and that Odradek enforces them.
    fn check_access(&self) -> Result<()> {
        for command in [
            "topic describe orders -o json $A | jq -c '[.settings, (.partitions | length)]'",
            "topic describe Audit_Log -o json $A | jq -c '[.settings, (.partitions | length)]'",
            &format!("acl list $A | grep -v {} | tr -s ' '", mirror::USER),
            "quota list -o json $A",
        ] {
            let run = |cluster| self.shell.run(&format!("A='{}'; odradek {command}", account(cluster)));
            let (old, new) = (run("kafka")?, run("odradek")?);
            ensure!(old == new, "odradek {command} in Kafka:\n{old}\nin Odradek:\n{new}");
        }
        self.shell.run("sed 's/\"billing/\"Auditor/g' users/billing/client.properties >Auditor.properties")?;
        let importer = "users/importer/client.properties";
        for (settings, command, is_allowed) in [
            (importer, "produce imports --value x", true),
            (importer, "produce imports-archive --value x", false),
            ("users/billing/client.properties", "produce orders --value x", false),
            ("users/shop/client.properties", "consume orders --exit-at-end", false),
            ("Auditor.properties", "consume Audit_Log --exit-at-end", true),
            ("odradek.properties", "topic alter imports --set retention.ms=-1 --dry-run", true),
            ("odradek.properties", "topic alter Audit_Log --set retention.ms=-1 --dry-run", false),
        ] {
            let outcome = self.shell.run(&format!("odradek {command} --command-config {settings}"));
            let is_denied = outcome.as_ref().is_err_and(|error| error.to_string().contains("the ACLs do not allow"));
            ensure!(if is_allowed { outcome.is_ok() } else { is_denied }, "{command} with {settings}: {outcome:?}");
        }
        Ok(())
    }

    /// Writes more than the quota of `importer` allows in ten seconds. Returns the longest throttle time in ms.
    fn throttle_time(&self) -> Result<f64> {
        let options = "--topic imports --num-records 300 --record-size 1000 --throughput -1 --print-metrics";
        let connection = connection(&self.shell, "users/importer/client.properties")?;
        let metrics = self.shell.run(&format!("kafka-producer-perf-test.sh {options} {connection}"))?;
        let line = metrics.lines().find(|line| line.contains(":produce-throttle-time-max:"));
        Ok(line.and_then(|line| line.rsplit(' ').next()).with_context(|| format!("no metric in {metrics}"))?.parse()?)
    }
}

/// The option for the account `migration` in the cluster of this name.
fn account(cluster: &str) -> String {
    format!("--command-config {cluster}.properties")
}

fn start_kafka() -> Result<(Broker, Migration)> {
    start_kafka_with(&KAFKA_SETTINGS)
}

fn start_kafka_with(settings: &'static [(&str, &str)]) -> Result<(Broker, Migration)> {
    let security = TLS_AND_SCRAM.map(str::to_owned).into();
    let options = StartOptions { has_small_jvm: true, security, settings, ..StartOptions::default() };
    let (shell, kafka) = (Shell::new()?, Broker::start_with(Flavor::ApacheKafka, options)?);
    std::fs::copy(kafka.apache_kafka_certificate(), shell.path("kafka-ca.crt"))?;
    let login = std::fs::read_to_string(kafka.client_properties())?;
    shell.write("admin.properties", &format!("bootstrap.servers={}\n{login}", kafka.bootstrap()))?;
    shell.repeat("odradek topic list --command-config admin.properties", |_| true)?;
    shell.run(&format!("CONNECTION='{}'{KAFKA_CONTENT}", connection(&shell, "admin.properties")?))?;
    let page = Page::new(&kafka.bootstrap());
    Ok((kafka, Migration { page, shell }))
}

fn values(runs: &[Stopped]) -> BTreeSet<&str> {
    runs.iter().flat_map(|run| &run.events).map(|event| event.value.as_str()).collect()
}

/// Checks that a log has each acknowledged record, and each record once and in the order in which it was written.
fn check_log(cluster: &str, log: &[Record], producers: &[Stopped]) -> Result<()> {
    let present: BTreeSet<&str> = log.iter().map(|record| record.value.as_str()).collect();
    let lost = values(producers).difference(&present).count();
    ensure!(lost == 0, "{cluster} lacks {lost} acknowledged records");
    let place = |record: &Record| {
        let (run, number) = record.value.split_once('.')?;
        Some((record.partition, run.parse::<u32>().ok()?, number.parse::<u32>().ok()?))
    };
    let places: Vec<_> = log.iter().filter_map(place).collect();
    let wrong = places.windows(2).find(|pair| pair[0] >= pair[1]);
    ensure!(wrong.is_none(), "{cluster} has a record twice or out of order: {wrong:?}");
    Ok(())
}

/// Checks how much the group has read again in its run with this index, and describes the pauses before that run.
fn check_pauses(producers: &[Stopped], consumers: &[Stopped], index: usize) -> Result<String> {
    let (before, after) = (&consumers[index - 1], &consumers[index]);
    let again = values(&consumers[..index]).intersection(&values(&consumers[index..=index])).count();
    let written = producers.iter().flat_map(|run| &run.events);
    let since = written.filter(|event| (before.at..after.first()).contains(&event.timestamp)).count();
    ensure!(again <= since, "the group has read {again} records again; {since} were written while it was stopped");
    Ok(format!(
        "the consumer paused for {:.1} s and read {again} records again, while {since} were written; the producer \
         paused for {:.1} s",
        before.pause_until(after),
        producers[index - 1].pause_until(&producers[index])
    ))
}

#[test]
#[ignore = "takes minutes: make check-migration"]
#[expect(clippy::print_stdout, reason = "the pauses of the clients")]
fn clients_move_from_kafka_and_back_as_documented() -> Result<()> {
    let (_kafka, migration) = start_kafka()?;
    let Migration { page, shell } = &migration;
    let producer = Run::producer(shell, "shop.kafka.properties", 1)?;
    let consumer = Run::consumer(shell, "billing.kafka.properties", 1)?;
    let findings = migration.convert()?;
    // Each of the three commands has printed the same lines.
    println!("{}", findings.split_inclusive('\n').take(findings.lines().count() / 3).collect::<String>());
    let _odradek = migration.start_odradek()?;
    let mirror = migration.copy()?;

    // Steps 3 and 4 with MirrorMaker. The consumer keeps its password, the producer gets a new one.
    let billing = "users/billing/client.properties";
    ensure!(shell.read(billing)?.contains("password=\"billing-secret\""), "billing has a new password");
    let (first_consumer, consumer) = migration.move_consumer(consumer, "odradek", billing, 2)?;
    let first_producer = producer.stop()?;
    shell.repeat(page.block("remaining.sh kafka mirror-records orders")?, |output| output == NOTHING_REMAINS)?;
    migration.follow("> orders.moved.json")?;
    let producer = Run::producer(shell, "users/shop/client.properties", 2)?;
    migration.check_access()?;
    let throttle_ms = migration.throttle_time()?;
    ensure!(throttle_ms > 0.0, "the quota of importer has no effect");
    println!("ACLs and quotas are the same and apply; importer was throttled for up to {throttle_ms} ms");

    // The return.
    migration.copy_back(&mirror)?;
    let (second_consumer, consumer) = migration.move_consumer(consumer, "kafka", "billing.kafka.properties", 3)?;
    let second_producer = producer.stop()?;
    shell.repeat(page.block("remaining.sh odradek return-records")?, |output| output == NOTHING_REMAINS)?;
    let returned = migration.orders("kafka")?;
    let producer = Run::producer(shell, "shop.kafka.properties", 3)?;
    migration.follow("delete --namespace events -f return.yaml")?;
    mirror.delete("return.yaml")?;
    // The first Connectors still copy the other topics, so they would have copied `orders` by then.
    shell.run("echo after:2 | odradek produce Audit_Log --key-separator : --command-config kafka.properties")?;
    shell
        .repeat("odradek consume Audit_Log --exit-at-end --command-config odradek.properties", |all| all == "1\n2\n")?;
    let producers = [first_producer, second_producer, producer.stop()?];
    wait("the group has read the last records", || {
        let read: BTreeSet<String> = consumer.events()?.into_iter().map(|event| event.value).collect();
        ensure!(values(&producers[2..]).iter().all(|value| read.contains(*value)), "some are missing");
        Ok(())
    })?;
    let consumers = [first_consumer, second_consumer, consumer.stop()?];

    // Step 5 with MirrorMaker.
    migration.follow("--cascade")?;
    mirror.stop()?;
    migration.follow("topic delete")?;
    let topics = shell.run("odradek topic list -o json --command-config odradek.properties | jq -r '.[].name'")?;
    ensure!(topics == "Audit_Log\nimports\nimports-archive\norders\n", "Odradek has the topics {topics}");
    let is_elsewhere = |block: &&str| {
        block.contains("convert strimzi") || schemas::is_about_schemas(block) || same_offsets::is_about_mirror(block)
    };
    ensure!(page.unused().iter().all(is_elsewhere), "not run: {:#?}", page.unused());

    let (old, new) = (migration.orders("kafka")?, migration.orders("odradek")?);
    ensure!(new == returned, "Odradek has {} records, and Kafka had {} at the return", new.len(), returned.len());
    check_log("Odradek", &new, &producers[..2])?;
    check_log("Kafka", &old, &producers)?;
    let unread = values(&producers).difference(&values(&consumers)).count();
    ensure!(unread == 0, "the group has not read {unread} acknowledged records");
    println!("to Odradek: {}", check_pauses(&producers, &consumers, 1)?);
    println!("back to Kafka: {}", check_pauses(&producers, &consumers, 2)?);
    let [first, second, third] = producers.map(|run| run.events.len());
    println!(
        "{first} records were acknowledged by Kafka, {second} by Odradek, then {third} by Kafka; none is lost, stored \
         twice or out of order, and the group has read all"
    );
    Ok(())
}
