// SPDX-License-Identifier: Apache-2.0
//! Records as text or JSON.
use std::io::{self, Write};

use odradek_admin::records::{Masked, Record};
use odradek_model::TopicPartition;

/// How records are printed.
pub(super) enum RecordFormat {
    /// The value, as it is. Null is printed like an empty value.
    Text {
        /// With it, the key and this text come first.
        key_separator: Option<String>,
    },
    /// A JSON object per line.
    Json,
}

impl RecordFormat {
    pub(super) fn write(
        &self,
        out: &mut impl Write,
        partition: &TopicPartition,
        record: &Masked<'_>,
    ) -> io::Result<()> {
        match self {
            Self::Text { key_separator } => {
                if let Some(separator) = key_separator {
                    out.write_all(record.key.as_deref().unwrap_or_default())?;
                    out.write_all(separator.as_bytes())?;
                }
                out.write_all(record.value.as_deref().unwrap_or_default())?;
            }
            Self::Json => serde_json::to_writer(&mut *out, &Record::new(partition, record, usize::MAX))?,
        }
        out.write_all(b"\n")
    }
}
