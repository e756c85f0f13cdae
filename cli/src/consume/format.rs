// SPDX-License-Identifier: Apache-2.0
//! Formats records as text or JSON.
use std::io::{self, Write};
use std::str::FromStr;

use jiff::Timestamp;
use odradek_admin::records::{Masked, Record};
use odradek_model::TopicPartition;
use serde::Serialize;

use crate::output::{escaped_json, escaped_lines};

pub(super) const PLACEHOLDERS: &str = r"Placeholders of a format:
  %t, %p, %o            topic, partition, offset
  %k, %v (or %s)        key, value; null is empty
  %K, %V (or %S)        their sizes in bytes; -1 for null, as in a tombstone
  %h                    the headers, as NAME=VALUE,...
  %T, %d                the timestamp in milliseconds, and as a date in UTC
  \n, \r, \t, \\, %%    line feed, carriage return, tab, backslash, percent sign
";

/// How records are printed.
#[derive(Clone, Debug)]
pub(super) enum RecordFormat {
    Text(Vec<Part>),
    /// A JSON object per line.
    Json,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Part {
    Literal(char),
    Topic,
    Partition,
    Offset,
    Key,
    KeySize,
    Value,
    ValueSize,
    Headers,
    Milliseconds,
    Date,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonLine {
    #[serde(flatten)]
    record: Record,
    /// Only for the job of a queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    delivery_count: Option<i16>,
}

impl FromStr for RecordFormat {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (mut parts, mut characters) = (Vec::new(), text.chars().peekable());
        while let Some(first) = characters.next() {
            parts.push(match (first, characters.next_if(|_| matches!(first, '%' | '\\'))) {
                ('%', Some('t')) => Part::Topic,
                ('%', Some('p')) => Part::Partition,
                ('%', Some('o')) => Part::Offset,
                ('%', Some('k')) => Part::Key,
                ('%', Some('K')) => Part::KeySize,
                ('%', Some('v' | 's')) => Part::Value,
                ('%', Some('V' | 'S')) => Part::ValueSize,
                ('%', Some('h')) => Part::Headers,
                ('%', Some('T')) => Part::Milliseconds,
                ('%', Some('d')) => Part::Date,
                ('\\', Some('n')) => Part::Literal('\n'),
                ('\\', Some('r')) => Part::Literal('\r'),
                ('\\', Some('t')) => Part::Literal('\t'),
                ('%' | '\\', second) if second != Some(first) => {
                    return Err(format!(
                        "{first}{} is not a placeholder; --help lists them",
                        String::from_iter(second)
                    ));
                }
                _ => Part::Literal(first),
            });
        }
        if parts.iter().all(|part| matches!(part, Part::Literal(_))) {
            return Err(r"expected placeholders, as in '%o %k %v\n'; --output json prints JSON".to_owned());
        }
        Ok(Self::Text(parts))
    }
}

impl RecordFormat {
    /// A line with the value. With a separator, the key and the separator come first.
    pub(super) fn lines(key_separator: Option<&str>) -> Self {
        let key =
            key_separator.into_iter().flat_map(|text| [Part::Key].into_iter().chain(text.chars().map(Part::Literal)));
        Self::Text(key.chain([Part::Value, Part::Literal('\n')]).collect())
    }

    /// A terminal gets no control characters of the record. Pipes and files get its exact bytes.
    pub(super) fn write<W: Write>(
        &self,
        out: &mut W,
        is_terminal: bool,
        partition: &TopicPartition,
        record: &Masked<'_>,
        delivery_count: Option<i16>,
    ) -> io::Result<()> {
        let Self::Text(parts) = self else {
            let record = Record::new(partition, record, usize::MAX);
            let line = serde_json::to_string(&JsonLine { record, delivery_count })?;
            return writeln!(out, "{}", if is_terminal { escaped_json(&line) } else { line });
        };
        let write_bytes = |out: &mut W, bytes: Option<&[u8]>| match bytes.unwrap_or_default() {
            bytes if is_terminal => out.write_all(escaped_lines(&String::from_utf8_lossy(bytes)).as_bytes()),
            bytes => out.write_all(bytes),
        };
        let size = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len().cast_signed());
        parts.iter().try_for_each(|part| match part {
            Part::Literal(character) => write!(out, "{character}"),
            Part::Topic => write!(out, "{}", partition.topic),
            Part::Partition => write!(out, "{}", partition.partition),
            Part::Offset => write!(out, "{}", record.offset),
            Part::Key => write_bytes(out, record.key.as_deref()),
            Part::KeySize => write!(out, "{}", size(record.key.as_deref())),
            Part::Value => write_bytes(out, record.value.as_deref()),
            Part::ValueSize => write!(out, "{}", size(record.value.as_deref())),
            Part::Headers => record.headers().enumerate().try_for_each(|(index, header)| {
                write!(out, "{}", if index > 0 { "," } else { "" })?;
                write_bytes(out, Some(header.key))?;
                write!(out, "=")?;
                write_bytes(out, header.value)
            }),
            Part::Milliseconds => write!(out, "{}", record.timestamp),
            Part::Date => match Timestamp::from_millisecond(record.timestamp) {
                Ok(time) if record.timestamp >= 0 => write!(out, "{time:.3}"),
                _ => write!(out, "-"),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use odradek_admin::records::TopicMask;
    use odradek_client::ConsumedRecord;
    use odradek_model::TopicName;
    use odradek_records::{Batch, BatchBuilder, BatchOptions};

    use super::*;

    #[test]
    fn only_a_terminal_gets_escaped_records() {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(0, None, Some(b"\x1b[2J\n"), &[]);
        let (batch, mask) = (builder.build(), TopicMask::default());
        let records = Batch::parse(&batch).unwrap().records().unwrap();
        let odradek_records::Record { key, value, headers, .. } = records.iter().next().unwrap().unwrap();
        let record = mask.apply(ConsumedRecord {
            offset: 0,
            leader_epoch: 0,
            timestamp: 0,
            key,
            value,
            headers,
            received: tokio::time::Instant::now(),
        });
        let partition = TopicPartition { topic: TopicName::new("t").unwrap(), partition: 0 };
        for (is_terminal, expected) in [(true, "\\u{1b}[2J\n\n"), (false, "\u{1b}[2J\n\n")] {
            let mut out = Vec::new();
            RecordFormat::lines(None).write(&mut out, is_terminal, &partition, &record, None).unwrap();
            assert_eq!(out, expected.as_bytes());
        }
    }
}
