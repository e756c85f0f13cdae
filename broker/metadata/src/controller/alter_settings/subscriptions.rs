// SPDX-License-Identifier: Apache-2.0
//! Changes of the subscriptions to client metrics (KIP-714).

use std::collections::{BTreeMap, BTreeSet};

use odradek_client_metrics::{SUBSCRIPTION_SETTINGS, Subscription};

use super::{AlterSettingsError, ResourceChanges, SettingOperation, SettingsResource, apply_operation};
use crate::{Image, Record};

/// Brokers match each push against all subscriptions, and the controller compiles the patterns of at most this number for
/// one request. A cluster usually has a few, and one more for each client that is being examined.
const MAX_SUBSCRIPTIONS: usize = 64;
/// Each record repeats the name. As long as the name of a topic.
const MAX_NAME_BYTES: usize = 249;

/// Counts the subscriptions that one request adds.
pub(super) struct SubscriptionSlots<'a> {
    existing: BTreeSet<&'a str>,
    added: usize,
}

impl<'a> SubscriptionSlots<'a> {
    pub(super) fn new(image: &'a Image) -> Self {
        Self { existing: image.subscription_names(), added: 0 }
    }

    /// Takes a slot if the changes would create a subscription, even if they turn out to be invalid.
    pub(super) fn take(&mut self, changes: &ResourceChanges) -> Result<(), AlterSettingsError> {
        let SettingsResource::ClientMetrics(name) = &changes.resource else { return Ok(()) };
        let only_deletes = changes.changes.iter().all(|(_, operation)| *operation == SettingOperation::Delete);
        if only_deletes || self.existing.contains(name.as_str()) {
            return Ok(());
        }
        if self.existing.len() + self.added >= MAX_SUBSCRIPTIONS {
            let reason = format!("a cluster may have at most {MAX_SUBSCRIPTIONS} subscriptions to client metrics");
            return Err(AlterSettingsError::InvalidChange(reason));
        }
        self.added += 1;
        Ok(())
    }
}

/// Returns the records that apply `changes` to a subscription with these `settings`.
pub(super) fn alter_subscription(
    subscription: &str,
    mut settings: BTreeMap<String, String>,
    changes: &[(String, SettingOperation)],
) -> Result<Vec<Record>, AlterSettingsError> {
    if subscription.len() > MAX_NAME_BYTES {
        let reason = format!("the name of a subscription may have at most {MAX_NAME_BYTES} bytes");
        return Err(AlterSettingsError::InvalidChange(reason));
    }
    let mut records = Vec::new();
    for (name, operation) in changes {
        let is_list = SUBSCRIPTION_SETTINGS.iter().any(|setting| setting.name == name.as_str() && setting.is_list);
        let value = apply_operation(name, operation, settings.get(name).map(String::as_str), is_list, "")?;
        // Kafka describes lists and numbers without spaces.
        let value = value.map(|value| value.split(',').map(str::trim).collect::<Vec<_>>().join(","));
        let present = match &value {
            Some(value) => settings.insert(name.clone(), value.clone()),
            None => settings.remove(name),
        };
        if value != present {
            records.push(Image::subscription_record(subscription, name, value));
        }
    }
    Subscription::parse(&settings)?;
    Ok(records)
}
