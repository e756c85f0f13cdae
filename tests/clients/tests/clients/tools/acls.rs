// SPDX-License-Identifier: Apache-2.0
//! Steps with `kafka-acls`, and the commands of the guide "Security". All clients of the script are super users, so the ACLs do not affect the other steps.

use super::script::{Script, args};
use anyhow::{Result, bail};
use odradek_harness::documented::read_steps;
use odradek_harness::tools::{ACLS, CONFIGS};

/// The output with each ACL on the line of its resource, sorted: the tool prints sets in any order.
pub(crate) fn in_order(stdout: &str) -> String {
    let mut heading = "";
    let mut lines = Vec::new();
    for line in stdout.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if line.starts_with("(principal=") {
            lines.push(format!("{heading} {line}"));
        } else {
            heading = line;
            lines.push(line.to_owned());
        }
    }
    lines.sort_unstable();
    lines.join("\n")
}

pub(crate) fn acls(script: &mut Script<'_>) -> Result<()> {
    let add = |rest: &[&'static str]| args(&[&["--add"], rest]);
    let list = |rest: &[&'static str]| args(&[&["--list"], rest]);
    let remove = |rest: &[&'static str]| args(&[&["--remove", "--force"], rest]);

    script.expect("acls: none", ACLS, &list(&[]), &[])?;
    let two = ["--allow-principal", "User:alice", "--allow-principal", "User:CN=bob,O=x", "--allow-host", "10.0.0.1"];
    let read = [&two[..], &["--operation", "Read", "--operation", "Describe", "--topic", "orders"]].concat();
    let added = ["name=orders, patternType=LITERAL", "(principal=User:CN=bob,O=x, host=10.0.0.1, operation=READ"];
    script.expect("acls: add", ACLS, &add(&read), &added)?;
    script.until("acls: list", ACLS, &list(&[]), &["host=10.0.0.1, operation=DESCRIBE, permissionType=ALLOW"])?;
    script.expect("acls: add again", ACLS, &add(&read), &["already exists"])?;

    let prefixed = ["--resource-pattern-type", "prefixed"];
    let producer = ["--producer", "--idempotent", "--allow-principal", "User:alice", "--topic", "ord"];
    let with_id = [&producer[..], &["--transactional-id", "ord"], &prefixed].concat();
    script.expect("acls: add a producer", ACLS, &add(&with_id), &["operation=IDEMPOTENT_WRITE"])?;
    let consumer = ["--consumer", "--allow-principal", "User:*", "--topic", "*", "--group", "*"];
    script.expect("acls: add a consumer", ACLS, &add(&consumer), &["resourceType=GROUP"])?;
    let deny = ["--deny-principal", "User:*", "--deny-host", "10.0.0.9", "--topic", "secret"];
    script.expect("acls: deny", ACLS, &add(&deny), &["operation=ALL, permissionType=DENY"])?;
    let cluster = ["--cluster", "--allow-principal", "User:admin", "--operation", "Alter"];
    script.expect("acls: of the cluster", ACLS, &add(&cluster), &["name=kafka-cluster"])?;
    let of_user = ["--user-principal", "User:bob", "--allow-principal", "User:alice", "--operation", "CreateTokens"];
    script.expect("acls: of a user's tokens", ACLS, &add(&of_user), &["resourceType=USER"])?;

    let all = ["name=secret", "name=kafka-cluster", "resourceType=TRANSACTIONAL_ID", "resourceType=USER"];
    script.until("acls: list all", ACLS, &list(&[]), &all)?;
    for (what, rest) in [
        ("of a topic", &["--topic", "orders"][..]),
        ("that match a topic", &["--topic", "orders", "--resource-pattern-type", "match"]),
        ("of any pattern", &["--topic", "ord", "--resource-pattern-type", "any"]),
        ("of a prefix", &["--topic", "orders", "--resource-pattern-type", "prefixed"]),
        ("of all topics", &["--topic", "*"]),
        ("of a principal", &["--principal", "User:alice"]),
        ("of a group", &["--group", "any", "--resource-pattern-type", "match"]),
    ] {
        script.expect(&format!("acls: list those {what}"), ACLS, &list(rest), &[])?;
    }

    script.refused("acls: without a kind", ACLS, &add(&["--allow-principal", "alice", "--topic", "t"]), "Exception")?;
    let without_name = ["--allow-principal", "User:a", "--topic", ""];
    script.refused("acls: without a name", ACLS, &add(&without_name), "InvalidRequestException")?;

    let one =
        ["--allow-principal", "User:alice", "--allow-host", "10.0.0.1", "--operation", "Read", "--topic", "orders"];
    script.expect("acls: remove one", ACLS, &remove(&one), &[])?;
    script.expect("acls: remove it again", ACLS, &remove(&one), &[])?;
    script.expect("acls: remove those of a topic", ACLS, &remove(&["--topic", "secret"]), &[])?;
    script.until_not("acls: list the rest", ACLS, &list(&[]), "name=secret")?;
    script.expect("acls: remove those of the cluster", ACLS, &remove(&["--cluster"]), &[])?;
    let matching = ["--topic", "orders", "--group", "g", "--transactional-id", "orders"];
    let matching = [&matching[..], &["--user-principal", "User:bob", "--resource-pattern-type", "match"]].concat();
    script.expect("acls: remove all that match", ACLS, &remove(&matching), &[])?;
    script.until_not("acls: list nothing", ACLS, &list(&[]), "name=").map(drop)
}

/// Runs the commands of the guide "Security", and checks what they have stored.
pub(crate) fn security_guide(script: &mut Script<'_>) -> Result<()> {
    let admin = script.file("admin.properties", "")?;
    let commands: String = read_steps("docs/guides/security.md")?.into_iter().map(|step| step.commands).collect();
    for line in commands.replace("\\\n", "").lines() {
        let with_names = line.replace("broker:9092", "{bootstrap}").replace("admin.properties", &admin);
        let words: Vec<&str> = with_names.split_whitespace().collect();
        let tool = match words[0] {
            "kafka-acls.sh" => ACLS,
            "kafka-configs.sh" => CONFIGS,
            other => bail!("the guide uses {other}, which this test does not know"),
        };
        script.expect(line, tool, &words[1..], &[])?;
    }
    let acls =
        ["name=orders-, patternType=PREFIXED", "name=billing, patternType=LITERAL", "TRANSACTIONAL_ID, name=billing-"];
    script.until("guide: its ACLs", ACLS, &args(&[&["--list"]]), &acls)?;
    let quotas = ["producer_byte_rate=1.048576E7", "controller_mutation_rate=5.0"];
    script.until("guide: its quotas", CONFIGS, &args(&[&["--describe", "--entity-type", "users"]]), &quotas)?;
    Ok(())
}
