// SPDX-License-Identifier: Apache-2.0
//! The subscriptions to client metrics (KIP-714). Each of their settings is stored under the name `SUBSCRIPTION/SETTING`
//! in [`BrokerSettingsScope::ClientMetrics`].

use std::collections::{BTreeMap, BTreeSet};

use odradek_client_metrics::SUBSCRIPTION_SETTINGS;

use super::{BrokerSettingsScope, Image};
use crate::Record;

impl Image {
    /// The settings of a subscription, as text. A subscription exists as long as it has a setting.
    pub fn subscription(&self, name: &str) -> BTreeMap<String, String> {
        let stored = self.broker_settings(BrokerSettingsScope::ClientMetrics);
        let entry = |setting: &str| Some((setting.to_owned(), stored?.get(&stored_name(name, setting))?.clone()));
        SUBSCRIPTION_SETTINGS.iter().filter_map(|setting| entry(setting.name)).collect()
    }

    /// The names of all subscriptions.
    pub fn subscription_names(&self) -> BTreeSet<&str> {
        let stored = self.broker_settings(BrokerSettingsScope::ClientMetrics).into_iter().flat_map(BTreeMap::keys);
        stored.filter_map(|name| Some(name.rsplit_once('/')?.0)).collect()
    }

    /// The record that changes a setting of a subscription.
    pub(crate) fn subscription_record(name: &str, setting: &str, value: Option<String>) -> Record {
        BrokerSettingsScope::ClientMetrics.record(&stored_name(name, setting), value).into()
    }
}

fn stored_name(subscription: &str, setting: &str) -> String {
    format!("{subscription}/{setting}")
}
