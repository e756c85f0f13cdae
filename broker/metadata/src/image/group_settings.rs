// SPDX-License-Identifier: Apache-2.0
//! The settings of groups.

use std::collections::BTreeMap;

use bytes::Bytes;
use odradek_model::Account;

use super::Image;
use crate::Record;
use crate::records::GroupSettingRecord;

impl Image {
    /// The group's own settings, as text; never empty.
    pub fn group_settings(&self, group_id: &str) -> Option<&BTreeMap<String, String>> {
        self.group_settings.get(group_id)
    }

    /// The ids in ascending order.
    pub fn groups_with_settings(&self) -> impl ExactSizeIterator<Item = &str> {
        self.group_settings.keys().map(String::as_str)
    }

    /// Whether the settings of a group may differ from those in an earlier image. Takes constant time.
    pub fn group_settings_changed_since(&self, earlier: &Self) -> bool {
        !self.group_settings.ptr_eq(&earlier.group_settings)
    }

    pub(super) fn change_group_setting(&mut self, record: &GroupSettingRecord, unknown: &Bytes) {
        if let Some(account) = self.group_accounts.get(&record.group_id) {
            let size = self.group_size(&record.group_id);
            self.account_totals.update(account, |totals| {
                totals.groups -= 1;
                totals.size -= size;
            });
        }
        let mut settings = self.group_settings(&record.group_id).cloned().unwrap_or_default();
        match &record.value {
            Some(value) => settings.insert(record.name.clone(), value.clone()),
            None => settings.remove(&record.name),
        };
        if settings.is_empty() {
            self.group_settings.remove_mut(&record.group_id);
            self.group_accounts.remove_mut(&record.group_id);
        } else {
            self.group_settings.insert_mut(record.group_id.clone(), settings);
            if let Some(user) = &record.account
                && record.value.is_some()
                && !self.group_accounts.contains_key(&record.group_id)
            {
                self.group_accounts.insert_mut(record.group_id.clone(), Account::user(user));
            }
        }
        if let Some(account) = self.group_accounts.get(&record.group_id) {
            let size = self.group_size(&record.group_id);
            self.account_totals.update(account, |totals| {
                totals.groups += 1;
                totals.size += size;
            });
        }
        let unknown = if record.value.is_some() { unknown } else { &Bytes::new() };
        self.keep_unknown("GroupSetting", &unknown_key(record), unknown);
    }

    pub(super) fn group_setting_records(&self, records: &mut Vec<Record>) {
        for (group_id, settings) in &self.group_settings {
            for (name, value) in settings.clone() {
                let account = self.group_accounts.get(group_id).and_then(Account::name).map(str::to_owned);
                let record = GroupSettingRecord { group_id: group_id.clone(), name, value: Some(value), account };
                records.push(self.with_unknown("GroupSetting", unknown_key(&record), record.into()));
            }
        }
    }
}

/// The key of a setting in [`Image::unknown`].
fn unknown_key(record: &GroupSettingRecord) -> String {
    format!("{}/{}", record.name, record.group_id)
}
