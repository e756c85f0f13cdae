// SPDX-License-Identifier: Apache-2.0
//! Compares the list of Kafka's broker settings, which the tests of `kafka/model` use, with Kafka's jars.

use anyhow::{Result, ensure};
use odradek_harness::{JavaTools, checkout};

const LIST: &str = "kafka/model/tests/model/kafka_settings.tsv";

#[test]
#[ignore = "needs Java: make test-all"]
fn the_list_of_kafkas_broker_settings_is_current() -> Result<()> {
    let defined = JavaTools::start()?.expect_success("BrokerSettings", &[], "")?.stdout;
    let path = checkout().join(LIST);
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        std::fs::write(&path, &defined)?;
    }
    ensure!(std::fs::read_to_string(&path)? == defined, "{LIST} is outdated; run this test with UPDATE_EXPECTED=1");
    Ok(())
}
