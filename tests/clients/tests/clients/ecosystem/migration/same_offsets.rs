// SPDX-License-Identifier: Apache-2.0
//! The move with a mirror, which keeps all offsets. This file runs the commands of docs/guides/migrate.md against a secured Apache
//! Kafka, and `running_system` moves more kinds of applications while brokers are killed.

mod applications;
mod running_system;

use anyhow::{Result, ensure};
use odradek_harness::RegistryProcess;

use super::clients::Run;
use super::shell::{Shell, wait};
use super::{KAFKA_SETTINGS, Migration, account, check_log, schemas, start_kafka_with, values};

/// The account `mirror` logs in with PLAIN, on the listener with TLS.
const SETTINGS: [(&str, &str); 5] = [
    KAFKA_SETTINGS[0],
    KAFKA_SETTINGS[1],
    KAFKA_SETTINGS[2],
    ("listener.name.sasl_ssl.sasl.enabled.mechanisms", "SCRAM-SHA-512,PLAIN"),
    (
        "listener.name.sasl_ssl.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_mirror=\"mirror-secret\";",
    ),
];

pub(super) fn is_about_mirror(block: &str) -> bool {
    ["odradek mirror ", "User:mirror", "--deny"].iter().any(|part| block.contains(part))
}

/// All records of a topic as JSON, with their offsets, timestamps and headers, in an order that does not depend on the reader.
fn records(shell: &Shell, topic: &str, cluster: &str) -> Result<String> {
    shell.run(&format!("odradek consume {topic} --exit-at-end -o json {} | sort", account(cluster)))
}

/// Step 3. Until the account has its password and its permissions, the command changes nothing.
fn create_mirror(migration: &Migration) -> Result<()> {
    let Migration { page, shell } = migration;
    let create = page.block("odradek mirror create")?.replace("scram-sha-512", "plain");
    shell.write("mirror-password.txt", "wrong\n")?;
    let error = shell.run(&create).err().map_or_default(|error| format!("{error:#}"));
    ensure!(error.contains("nothing was changed"), "a wrong password is reported as {error:?}");
    let mirrors = shell.run(&format!("odradek mirror list -o json {}", account("odradek")))?;
    ensure!(mirrors == "[]\n", "a wrong password has left {mirrors}");

    shell.write("mirror-password.txt", "mirror-secret\n")?;
    migration.follow("User:mirror")?;
    // Kafka applies new ACLs a moment after its response.
    shell.repeat(&create, |_| true)?;
    let describe = page.block("odradek mirror describe")?;
    shell.repeat(describe, |output| output.contains("has caught up") && output.contains("billing"))
}

#[test]
#[ignore = "takes minutes: make check-migration"]
#[expect(clippy::print_stdout, reason = "the pauses of the clients")]
fn clients_and_avro_records_move_with_a_mirror_as_documented() -> Result<()> {
    let (_kafka, migration) = start_kafka_with(&SETTINGS)?;
    let Migration { page, shell } = &migration;
    let start_registry = |file| RegistryProcess::start(&["--command-config", &shell.path(file).display().to_string()]);
    let allow = "odradek acl create --principal User:migration --operation write --transactional-id schema-registry";
    shell.run(&format!("{allow} {}", account("kafka")))?;
    let old_registry = start_registry("kafka.properties")?;
    shell.run(&format!("export ODRADEK_SCHEMA_REGISTRY_URL={}{}", old_registry.api.url(), schemas::CONTENT))?;
    let producer = Run::producer(shell, "shop.kafka.properties", 1)?;
    let consumer = Run::consumer(shell, "billing.kafka.properties", 1)?;
    migration.convert()?;
    let _odradek = migration.start_odradek()?;
    create_mirror(&migration)?;
    let written = shell.run(&format!("odradek produce orders --value early {}", account("odradek")));
    ensure!(written.is_err(), "a mirrored topic has accepted a record");

    // Step 4. The consumer stops first, so that it has to continue in the middle of the copied records.
    let first_consumer = consumer.stop()?;
    let before = producer.events()?.len();
    wait("the consumer lags", || {
        ensure!(producer.events()?.len() > before + 100, "too few records");
        Ok(())
    })?;
    let first_producer = producer.stop()?;
    migration.follow("--deny")?;
    print!("{}", migration.follow("odradek mirror promote kafka orders")?);
    let (old, new) = (records(shell, "orders", "kafka")?, records(shell, "orders", "odradek")?);
    ensure!(old == new, "Kafka has {} records, and Odradek {} others", old.lines().count(), new.lines().count());
    let consumer = Run::consumer(shell, "users/billing/client.properties", 2)?;
    let producers = [first_producer, Run::producer(shell, "users/shop/client.properties", 2)?.stop()?];
    wait("the group has read the last records", || {
        let read = consumer.events()?;
        let has_read = |value: &&str| read.iter().any(|event| event.value == *value);
        ensure!(values(&producers[1..]).iter().all(has_read), "some are missing");
        Ok(())
    })?;
    let consumers = [first_consumer, consumer.stop()?];
    check_log("Odradek", &migration.orders("odradek")?, &producers)?;
    let unread = values(&producers).difference(&values(&consumers)).count();
    let again = values(&consumers[..1]).intersection(&values(&consumers[1..])).count();
    ensure!(unread == 0 && again == 0, "the group has skipped {unread} records, and has read {again} again");

    // Step 5, and the schemas.
    migration.follow("odradek mirror delete")?;
    for topic in ["Audit_Log", "imports"] {
        ensure!(records(shell, topic, "kafka")? == records(shell, topic, "odradek")?, "{topic} differs");
    }
    let new_registry = start_registry("odradek.properties")?;
    let import = page.block("schema import")?.replace("http://old-registry:8081", &old_registry.api.url());
    shell.run(&import.replace("http://new-registry:8081", &new_registry.api.url()))?;
    let consume = format!("odradek consume imports -e {} --registry {}", account("odradek"), new_registry.api.url());
    shell.repeat(&consume, |output| output == "42\n")?;
    ensure!(!page.unused().into_iter().any(is_about_mirror), "not run: {:#?}", page.unused());
    println!(
        "{} records are at their old offsets; the producer paused for {:.1} s, and the group read each record once",
        old.lines().count(),
        producers[0].pause_until(&producers[1])
    );
    Ok(())
}
