// SPDX-License-Identifier: Apache-2.0
//! The options set by the program that runs the console. None of them can be changed from a page.
use std::sync::Arc;

use odradek_admin::records::Mask;
use odradek_registry_client::Registry;
use tokio::sync::watch;

use crate::platform::Platform;

/// The options for one cluster. The default is the safest: the console only reads.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Names the cluster in the header of each page: the name of the `Cluster`, or the address of a broker. In a
    /// console for several clusters, it is also part of the URLs.
    pub cluster_name: String,
    /// Whether visitors can change the cluster, as far as their account may.
    pub allow_changes: bool,
    /// Whether keys, values and headers of records are hidden.
    pub no_records: bool,
    /// Fields of records that are hidden.
    pub masks: Vec<Mask>,
    /// Whether addresses outside of loopback are served without a login.
    pub allow_anonymous: bool,
    /// Arguments that commands need to reach this cluster, such as `--bootstrap-server HOST:PORT`. Forms show them.
    pub command_arguments: Vec<String>,
    /// The source of the `Cluster`, `Topic` and `User` resources, if the cluster has any.
    pub platform: Option<Arc<dyn Platform>>,
    /// The schema registry, with its current settings.
    pub registry: Option<watch::Receiver<Registry>>,
}

impl Options {
    /// Whether sessions keep their passwords: the registry's API has no SCRAM.
    pub(crate) fn shares_login_with_registry(&self) -> bool {
        self.registry.as_ref().is_some_and(|registry| registry.borrow().uses_cluster_accounts())
    }

    /// The value of `--registry` in the commands that pages show.
    pub(crate) fn registry_urls(&self) -> Option<String> {
        self.registry.as_ref().map(|registry| registry.borrow().urls())
    }
}
