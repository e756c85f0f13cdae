// SPDX-License-Identifier: Apache-2.0
//! `kafka-configs --entity-type users|clients|ips`: passwords of users, and quotas.

use super::script::{Script, args};
use anyhow::Result;
use odradek_harness::tools::CONFIGS;

const ALICE: [&str; 4] = ["--entity-type", "users", "--entity-name", "alice"];

pub(crate) fn passwords(script: &mut Script<'_>) -> Result<()> {
    let alter = |option: &'static str, value: &'static str| args(&[&ALICE, &["--alter", option, value]]);
    let add = alter("--add-config", "SCRAM-SHA-256=[iterations=8192,password=alice-secret]");
    let updated = ["Completed updating config for user alice."];
    script.expect("users: set a password", CONFIGS, &add, &updated)?;
    let add = alter("--add-config", "SCRAM-SHA-512=[password=alice-secret]");
    script.expect("users: set a password for another mechanism", CONFIGS, &add, &updated)?;
    let both = "SCRAM-SHA-256=[password=alice-secret],SCRAM-SHA-512=[password=alice-secret]";
    let (name, reason) = ("users: set passwords for both mechanisms", "DuplicateResourceException");
    script.refused(name, CONFIGS, &alter("--add-config", both), reason)?;
    let few = alter("--add-config", "SCRAM-SHA-256=[iterations=4095,password=alice-secret]");
    script.refused("users: set a password with few iterations", CONFIGS, &few, "exited with 1")?;
    let delete = alter("--delete-config", "SCRAM-SHA-256");
    script.expect("users: delete a password", CONFIGS, &delete, &updated)?;
    script.refused("users: delete a password again", CONFIGS, &delete, "ResourceNotFoundException")?;
    let of_alice = "SCRAM credential configs for user-principal 'alice' are SCRAM-SHA-512=iterations=4096";
    script.until("users: describe a user", CONFIGS, &args(&[&ALICE, &["--describe"]]), &[of_alice])?;
    let all = args(&[&["--entity-type", "users", "--describe"]]);
    script.until("users: describe all users", CONFIGS, &all, &[of_alice])?;
    script.expect("users: delete the last password", CONFIGS, &alter("--delete-config", "SCRAM-SHA-512"), &updated)?;
    Ok(())
}

pub(crate) fn quotas(script: &mut Script<'_>) -> Result<()> {
    const BOB: [&str; 4] = ["--entity-type", "users", "--entity-name", "bob"];
    const BOB_AND_APP: [&str; 8] =
        ["--entity-type", "users", "--entity-name", "bob", "--entity-type", "clients", "--entity-name", "app"];
    const CLIENTS: [&str; 3] = ["--entity-type", "clients", "--entity-default"];
    const ADDRESS: [&str; 4] = ["--entity-type", "ips", "--entity-name", "10.0.0.1"];
    let add = |entity: &[&'static str], quotas: &'static str| args(&[entity, &["--alter", "--add-config", quotas]]);
    let delete =
        |entity: &[&'static str], quotas: &'static str| args(&[entity, &["--alter", "--delete-config", quotas]]);
    let describe = |entity: &[&'static str]| args(&[entity, &["--describe"]]);

    let updated = ["Completed updating config for user bob."];
    let rates = "producer_byte_rate=1024,consumer_byte_rate=2048";
    script.expect("quotas: of a user", CONFIGS, &add(&BOB, rates), &updated)?;
    script.expect("quotas: change one", CONFIGS, &add(&BOB, "producer_byte_rate=4096"), &updated)?;
    let mutations = "controller_mutation_rate=0.5,request_percentage=200";
    script.expect("quotas: of a user's client", CONFIGS, &add(&BOB_AND_APP, mutations), &[])?;
    script.expect("quotas: of all clients", CONFIGS, &add(&CLIENTS, "consumer_byte_rate=1000000000"), &[])?;
    script.expect("quotas: of an address", CONFIGS, &add(&ADDRESS, "connection_creation_rate=100"), &[])?;

    let of_bob = "Quota configs for user-principal 'bob' are";
    script.until("quotas: describe a user", CONFIGS, &describe(&BOB), &[of_bob, "producer_byte_rate=4096.0"])?;
    let of_app = "Quota configs for user-principal 'bob', client-id 'app' are";
    script.until("quotas: describe a user's client", CONFIGS, &describe(&BOB_AND_APP), &[of_app, "200.0"])?;
    let of_clients = "Quota configs for the default client-id are consumer_byte_rate=1.0E9";
    script.until("quotas: describe clients", CONFIGS, &describe(&["--entity-type", "clients"]), &[of_clients])?;
    let of_address = "Quota configs for ip '10.0.0.1' are connection_creation_rate=100.0";
    script.until("quotas: describe addresses", CONFIGS, &describe(&["--entity-type", "ips"]), &[of_address])?;

    for (name, entity, quota, reason) in [
        ("quotas: zero", &BOB[..], "producer_byte_rate=0", "InvalidRequestException"),
        ("quotas: a fraction of a byte", &BOB, "producer_byte_rate=0.5", "InvalidRequestException"),
        ("quotas: unknown", &BOB, "no_such=1", "exited with 1"),
        ("quotas: of another entity", &ADDRESS, "producer_byte_rate=1", "exited with 1"),
    ] {
        script.refused(name, CONFIGS, &add(entity, quota), reason)?;
    }

    for (name, entity, quotas) in [
        ("quotas: delete those of a user", &BOB[..], "producer_byte_rate,consumer_byte_rate"),
        ("quotas: delete those of a user's client", &BOB_AND_APP, "controller_mutation_rate,request_percentage"),
        ("quotas: delete that of all clients", &CLIENTS, "consumer_byte_rate"),
        ("quotas: delete that of an address", &ADDRESS, "connection_creation_rate"),
    ] {
        script.expect(name, CONFIGS, &delete(entity, quotas), &[])?;
    }
    script.until_not("quotas: none is left", CONFIGS, &describe(&["--entity-type", "users"]), "Quota configs")?;
    Ok(())
}
