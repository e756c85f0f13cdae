// SPDX-License-Identifier: Apache-2.0
//! The brokers that a command is about.
use anyhow::ensure;
use odradek_admin::broker;
use odradek_client::Client;

#[derive(Debug, Clone, Copy)]
pub(super) enum Brokers {
    All,
    One(i32),
}

pub(super) fn parse_brokers(text: &str) -> Result<Brokers, &'static str> {
    if text == "all" {
        return Ok(Brokers::All);
    }
    text.parse().map(Brokers::One).map_err(|_| "expected the id of a broker, or `all`")
}

/// Fails for an id that no running or stopped broker has.
pub(super) async fn check_registered(client: &mut Client, id: i32) -> anyhow::Result<()> {
    ensure!(
        broker::is_registered(client, id).await?,
        "broker {id} does not exist; `odradek broker list` lists the brokers"
    );
    Ok(())
}
