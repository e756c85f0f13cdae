// SPDX-License-Identifier: Apache-2.0
//! The section "Move the schemas". The old registry is `odradek registry` on Apache Kafka.

use anyhow::{Result, ensure};
use odradek_harness::{DevBuilder, RegistryProcess};

use super::shell::wait;
use super::{Migration, start_kafka};

/// The record has a soft-deleted schema, whose id is not the first one.
pub(super) const CONTENT: &str = r#"
for type in string int long; do echo "\"$type\"" >$type.avsc; done
odradek schema register imports-key string.avsc
odradek schema register imports-value int.avsc
odradek produce imports --value 42 --value-schema latest --command-config kafka.properties
odradek schema register imports-value long.avsc
odradek schema delete imports-value --version 1 --yes
"#;

pub(super) fn is_about_schemas(block: &str) -> bool {
    block.contains("-registry:8081") || block.contains("_schemas")
}

#[test]
#[ignore = "takes minutes: make check-migration"]
fn schemas_move_in_both_documented_ways() -> Result<()> {
    let (_kafka, migration) = start_kafka()?;
    let Migration { page, shell } = &migration;
    let start_registry = |file| RegistryProcess::start(&["--command-config", &shell.path(file).display().to_string()]);
    let allow = "odradek acl create --principal User:migration --operation write --transactional-id schema-registry";
    shell.run(&format!("{allow} --command-config kafka.properties"))?;
    let old = start_registry("kafka.properties")?;
    shell.run(&format!("export ODRADEK_SCHEMA_REGISTRY_URL={}{CONTENT}", old.api.url()))?;
    let follow = |part, new: &str| {
        let block = page.block(part)?.replace("http://old-registry:8081", &old.api.url());
        shell.run(&block.replace("http://new-registry:8081", new))
    };
    migration.convert()?;
    let _odradek = migration.start_odradek()?;
    let mirror = migration.copy()?;
    follow("READONLY", "")?;
    shell.repeat(page.block("mirror-records _schemas")?, |output| output == "[0]\n")?;

    migration.follow(",_schemas")?;
    migration.apply(&mirror, "mirror-maker.yaml")?;
    wait("the topic is excluded", || {
        let tasks = mirror.tasks("mirror-records")?;
        ensure!(tasks.contains("orders-0") && !tasks.contains("_schemas-0"), "{tasks}");
        Ok(())
    })?;
    let copied = start_registry("odradek.properties")?;
    follow("READWRITE", &copied.api.url())?;
    let empty = DevBuilder::default().start()?;
    follow("schema import", &empty.registry().url())?;

    for new in [&copied.api, &empty.registry()] {
        for path in ["/schemas", "/schemas?deleted=true"] {
            let (found, expected) = (new.get(path)?, old.api.get(path)?);
            ensure!(found == expected, "{path} is {found}, not {expected}");
        }
        let consume =
            format!("odradek consume imports -e --command-config odradek.properties --registry {}", new.url());
        shell.repeat(&consume, |output| output == "42\n")?;
        let id = new.register("imports-value", "AVRO", "\"double\"")?;
        ensure!(id == 4, "the next id is {id}");
    }
    ensure!(!page.unused().into_iter().any(is_about_schemas), "not run: {:#?}", page.unused());
    Ok(())
}
