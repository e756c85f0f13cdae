// SPDX-License-Identifier: Apache-2.0
//! The quotas of clients.

use bytes::Bytes;
use odradek_security::quota::{EntityName, EntityType, QuotaEntity, QuotaIndex, QuotaKey, QuotaValue};

use super::Image;
use super::apply::{ApplyError, inconsistent};
use crate::Record;
use crate::records::{ClientQuotaRecord, QuotaEntityRecord};

impl Image {
    /// The quotas of clients.
    pub fn client_quotas(&self) -> &QuotaIndex {
        &self.client_quotas
    }

    /// Whether the quota of a record has a value.
    pub(super) fn has_client_quota(&self, record: &ClientQuotaRecord) -> bool {
        quota_of(record)
            .is_ok_and(|(entity, key)| self.client_quotas.get(&entity).is_some_and(|values| values.contains_key(&key)))
    }

    pub(super) fn change_client_quota(
        &mut self,
        record: &ClientQuotaRecord,
        unknown: &Bytes,
    ) -> Result<(), ApplyError> {
        let (entity, key) = quota_of(record)?;
        let value = record
            .value
            .map(|value| QuotaValue::new(value).ok_or_else(|| inconsistent(format!("quota {} = {value}", record.key))))
            .transpose()?;
        let unknown = if value.is_some() { unknown } else { &Bytes::new() };
        self.keep_unknown("ClientQuota", &unknown_key(&entity, key), unknown);
        self.client_quotas.set(entity, key, value);
        Ok(())
    }

    pub(super) fn client_quota_records(&self, records: &mut Vec<Record>) {
        for (entity, values) in self.client_quotas.iter() {
            for (key, value) in values {
                let record = client_quota_record(entity, *key, Some(*value));
                records.push(self.with_unknown("ClientQuota", unknown_key(entity, *key), record));
            }
        }
    }
}

fn quota_of(record: &ClientQuotaRecord) -> Result<(QuotaEntity, QuotaKey), ApplyError> {
    let parts = record.entity.iter().map(|part| (part.kind.as_str(), part.name.as_deref()));
    let entity = QuotaEntity::parse(parts).map_err(|error| inconsistent(error.to_string()))?;
    let key = QuotaKey::from_name(&record.key).ok_or_else(|| inconsistent(format!("quota {:?}", record.key)))?;
    Ok((entity, key))
}

/// The record that sets a quota, or removes it.
pub(crate) fn client_quota_record(entity: &QuotaEntity, key: QuotaKey, value: Option<QuotaValue>) -> Record {
    let part = |(kind, name): (EntityType, &EntityName)| QuotaEntityRecord {
        kind: kind.name().to_owned(),
        name: name.name().map(str::to_owned),
    };
    let record = ClientQuotaRecord {
        entity: entity.parts().map(part).collect(),
        key: key.name().to_owned(),
        value: value.map(QuotaValue::get),
    };
    record.into()
}

/// The key of a quota in [`Image::unknown`].
fn unknown_key(entity: &QuotaEntity, key: QuotaKey) -> String {
    format!("{}/{entity:?}", key.name())
}
