// SPDX-License-Identifier: Apache-2.0
//! The ports of the registry and of the REST proxy in `odradek dev`.
use anyhow::{Result, anyhow};

use super::files::LocalCluster;
use super::plan::Plan;
use super::ports::{self, Bound, ListenAddress};

/// The brokers' address `listen` if a service asks for the same login as they do, and otherwise localhost.
pub(super) fn address(listen: &ListenAddress, plan: &Plan, cluster: Option<&LocalCluster>) -> ListenAddress {
    let has_same_login = match cluster {
        Some(cluster) => cluster.registry_listener().is_some(),
        None => plan.security.printable().next().is_none() || plan.security.has_secret_password(),
    };
    if has_same_login { listen.clone() } else { ListenAddress::localhost(listen.port()) }
}

/// Binds the port that was `chosen` with `option`. Without one, a free port replaces a `usual` one that is in use.
pub(super) async fn bind(address: &ListenAddress, chosen: Option<u16>, option: &str, usual: u16) -> Result<Bound> {
    let Some(port) = chosen else { return ports::bind_preferably(address, usual).await };
    let bound = ports::bind(&address.with_port(port), 1).await;
    Ok(bound.map_err(|error| anyhow!("{error:#}; choose another {option}"))?.remove(0))
}

pub(super) fn url_of(bound: &Bound) -> String {
    let address = bound.address();
    if bound.0.len() > 1 || address.ip().is_unspecified() {
        format!("http://localhost:{}", address.port())
    } else {
        format!("http://{address}")
    }
}
