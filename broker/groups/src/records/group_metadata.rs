// SPDX-License-Identifier: Apache-2.0
//! Record type 2: a generation of a classic group (`GroupMetadataKey`, `GroupMetadataValue`). Written as version 3,
//! like Kafka 4.4, or as version 4 if it needs a tagged field for the account; versions 0 to 4 are read.

use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{RecordReader, RecordWriter};
use odradek_model::{Account, Timestamp};

use super::account::read_account;
use super::fields::{write_list, write_no_tags, write_nullable_text};
use super::{RecordError, version};

const TYPE: i16 = 2;
const WHAT: &str = "group metadata value";
const NEWEST: i16 = 4;
const WRITTEN: i16 = 3;

/// A member in a [`GroupValue`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MemberValue {
    pub(crate) member_id: Arc<str>,
    pub(crate) group_instance_id: Option<Arc<str>>,
    pub(crate) client_id: Arc<str>,
    pub(crate) client_host: Arc<str>,
    /// -1 in version 0, where the session timeout counts.
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    pub(crate) subscription: Bytes,
    pub(crate) assignment: Bytes,
}

/// A generation of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct GroupValue {
    /// Empty if there is none.
    pub(crate) protocol_type: Arc<str>,
    pub(crate) generation: i32,
    pub(crate) protocol: Option<Arc<str>>,
    pub(crate) leader: Option<Arc<str>>,
    /// -1 if unknown.
    pub(crate) state_timestamp: Timestamp,
    pub(crate) members: Vec<MemberValue>,
}

impl GroupValue {
    /// The length of [`encode_group_value`] in version 3. Version 4 differs by the account's name and a few bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        let text = |text: Option<&str>| 2 + text.map_or(0, str::len);
        let member = |member: &MemberValue| {
            let texts = [&member.member_id, &member.client_id, &member.client_host].map(|value| text(Some(value)));
            let bytes = member.subscription.len() + member.assignment.len();
            // Two timeouts and two lengths.
            texts.iter().sum::<usize>() + text(member.group_instance_id.as_deref()) + bytes + 4 * 4
        };
        let texts = text(Some(&self.protocol_type)) + text(self.protocol.as_deref()) + text(self.leader.as_deref());
        // Version, generation, timestamp and the number of members.
        2 + 4 + 8 + 4 + texts + self.members.iter().map(member).sum::<usize>()
    }
}

pub(crate) fn group_key(group: &str) -> Bytes {
    let mut writer = RecordWriter::default();
    writer.i16(TYPE);
    writer.plain_text(group);
    writer.finish()
}

pub(crate) fn encode_group_value(value: &GroupValue, account: &Account) -> Bytes {
    if !account.is_common() {
        return encode_flexible(value, account);
    }
    let mut writer = RecordWriter::default();
    writer.i16(WRITTEN);
    writer.plain_text(&value.protocol_type);
    writer.i32(value.generation);
    writer.plain_nullable_text(value.protocol.as_deref());
    writer.plain_nullable_text(value.leader.as_deref());
    writer.i64(value.state_timestamp);
    writer.plain_count(value.members.len());
    for member in &value.members {
        writer.plain_text(&member.member_id);
        writer.plain_nullable_text(member.group_instance_id.as_deref());
        writer.plain_text(&member.client_id);
        writer.plain_text(&member.client_host);
        writer.i32(member.rebalance_timeout_ms);
        writer.i32(member.session_timeout_ms);
        writer.plain_bytes(&member.subscription);
        writer.plain_bytes(&member.assignment);
    }
    let encoded = writer.finish();
    debug_assert_eq!(encoded.len(), value.encoded_len());
    encoded
}

/// Whether an encoded value has a version without tagged fields. Cheap enough for each commit.
pub(crate) fn lacks_account(bytes: &[u8]) -> bool {
    !bytes.starts_with(&NEWEST.to_be_bytes())
}

fn encode_flexible(value: &GroupValue, account: &Account) -> Bytes {
    let mut writer = RecordWriter::default();
    writer.i16(NEWEST);
    writer.compact_text(&value.protocol_type);
    writer.i32(value.generation);
    write_nullable_text(&mut writer, value.protocol.as_deref());
    write_nullable_text(&mut writer, value.leader.as_deref());
    writer.i64(value.state_timestamp);
    write_list(&mut writer, &value.members, |writer, member| {
        writer.compact_text(&member.member_id);
        write_nullable_text(writer, member.group_instance_id.as_deref());
        writer.compact_text(&member.client_id);
        writer.compact_text(&member.client_host);
        writer.i32(member.rebalance_timeout_ms);
        writer.i32(member.session_timeout_ms);
        for bytes in [&member.subscription, &member.assignment] {
            writer.compact_count(bytes.len());
            writer.raw(bytes);
        }
        write_no_tags(writer);
    });
    writer.unsigned_varint(1);
    writer.account_tag(account);
    writer.finish()
}

pub(crate) fn decode_group_value(bytes: &[u8]) -> Result<GroupValue, RecordError> {
    decode_group_with_account(bytes).map(|(value, _)| value)
}

pub(crate) fn decode_group_with_account(bytes: &[u8]) -> Result<(GroupValue, Account), RecordError> {
    let mut reader = RecordReader::new(WHAT, bytes);
    let version = version(&mut reader, WHAT, NEWEST)?;
    let flexible = version >= 4;
    let protocol_type = Arc::from(reader.text(flexible)?);
    let generation = reader.i32()?;
    let protocol = reader.nullable_text(flexible)?.map(Arc::from);
    let leader = reader.nullable_text(flexible)?.map(Arc::from);
    let state_timestamp = if version >= 2 { reader.i64()? } else { -1 };
    let mut members = Vec::new();
    for _ in 0..reader.count(flexible)? {
        members.push(MemberValue {
            member_id: Arc::from(reader.text(flexible)?),
            group_instance_id: if version >= 3 { reader.nullable_text(flexible)?.map(Arc::from) } else { None },
            client_id: Arc::from(reader.text(flexible)?),
            client_host: Arc::from(reader.text(flexible)?),
            rebalance_timeout_ms: if version >= 1 { reader.i32()? } else { -1 },
            session_timeout_ms: reader.i32()?,
            subscription: reader.byte_string(flexible)?,
            assignment: reader.byte_string(flexible)?,
        });
        if flexible {
            reader.tags(|_, _| Ok(()))?;
        }
    }
    let account = if flexible { read_account(&mut reader)? } else { Account::COMMON };
    Ok((GroupValue { protocol_type, generation, protocol, leader, state_timestamp, members }, account))
}
