// SPDX-License-Identifier: Apache-2.0
//! Stores the account of a group in a tagged field of the group's main record. For a classic group that is its only
//! record, and for a modern group the record with the group epoch. All other records stay as they are.

use odradek_coordinator::{ACCOUNT_TAG, JournalRecord, MalformedRecord, RecordReader, RecordWriter};
use odradek_model::Account;

/// The group of a key, and the position of the tagged fields in the value. `None` unless the record has a group epoch.
fn epoch_record(key: &[u8]) -> Option<(&str, usize)> {
    let mut reader = RecordReader::new("record key", key);
    let tags_at = match reader.i16().ok()? {
        // `ConsumerGroupMetadataValue`: the version and the epoch.
        3 => 2 + 4,
        // `ShareGroupMetadataValue` and `StreamsGroupMetadataValue`: also the hash of the metadata.
        11 | 17 => 2 + 4 + 8,
        _ => return None,
    };
    Some((reader.text(false).ok()?, tags_at))
}

/// Adds the account to a record that we have encoded, if that is the main record of a modern group.
pub(crate) fn with_account(mut record: JournalRecord, account: &Account) -> JournalRecord {
    if !account.is_common()
        && let Some((_, tags_at)) = epoch_record(&record.key)
        && let Some(value) = &mut record.value
    {
        let mut writer = RecordWriter::default();
        writer.raw(&value[..tags_at]);
        // We write far fewer than 128 tagged fields, so their number is one byte.
        writer.unsigned_varint(u32::from(value[tags_at]) + 1);
        writer.raw(&value[tags_at + 1..]);
        writer.account_tag(account);
        *value = writer.finish();
    }
    record
}

/// The group and its account, if this is the main record of a modern group. A tombstone gives the common account.
pub(crate) fn decode_modern_account<'a>(key: &'a [u8], value: Option<&[u8]>) -> Option<(&'a str, Account)> {
    let (group, tags_at) = epoch_record(key)?;
    let tags = value.and_then(|value| value.get(tags_at..)).unwrap_or_default();
    Some((group, read_account(&mut RecordReader::new("group value", tags)).unwrap_or_default()))
}

/// Reads the tagged fields at the end of a main record.
pub(super) fn read_account(reader: &mut RecordReader<'_>) -> Result<Account, MalformedRecord> {
    let mut account = Account::COMMON;
    reader.tags(|tag, field| {
        if tag == ACCOUNT_TAG {
            account = field.account();
        }
        Ok(())
    })?;
    Ok(account)
}
