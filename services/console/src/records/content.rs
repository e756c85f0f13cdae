// SPDX-License-Identifier: Apache-2.0
//! Displays keys and values as text, as numbers or as hex. `records.js` applies the same rules to the rows that it
//! draws.
use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use maud::{Html, html};
use odradek_admin::records::{Header, Record};

use crate::format;

/// Bytes in a line of a hex dump. With more it would not fit on a phone.
const DUMP_LINE_BYTES: usize = 8;
/// Shorter runs of printable bytes are mostly parts of numbers.
const MIN_RUN_BYTES: usize = 3;
/// Bytes in which text is searched: as many as a hex dump shows.
const DECODED_BYTES: usize = 1024;

/// The start of a key or a value that is not null.
#[derive(Debug)]
pub(super) struct Content {
    pub(super) bytes: Vec<u8>,
    /// Size of the whole.
    pub(super) size: usize,
    is_key: bool,
}

impl Content {
    fn new(text: Option<&str>, is_base64: bool, size: Option<usize>) -> Option<Self> {
        let bytes = if is_base64 { STANDARD.decode(text?).ok()? } else { text?.into() };
        Some(Self { size: size.unwrap_or(bytes.len()), bytes, is_key: false })
    }

    pub(super) fn of_text(text: &str) -> Self {
        Self { bytes: text.into(), size: text.len(), is_key: false }
    }

    pub(super) fn key(record: &Record) -> Option<Self> {
        Self::new(record.key.as_deref(), record.key_base64, record.key_size).map(|key| Self { is_key: true, ..key })
    }

    pub(super) fn value(record: &Record) -> Option<Self> {
        Self::new(record.value.as_deref(), record.value_base64, record.value_size)
    }

    pub(super) fn header(header: &Header) -> Option<Self> {
        Self::new(header.value.as_deref(), header.value_base64, header.value_size)
    }

    /// What binary content probably means, with the name of that form. A key with the size of an integer or a UUID is
    /// read in big-endian order, as Kafka's serializers write integers. Formats such as Avro and Protobuf show their
    /// strings, if these are a third of the bytes; in random bytes they are an eighth.
    pub(super) fn decode(&self) -> Option<(&'static str, String)> {
        let bytes = &self.bytes[..self.bytes.len().min(DECODED_BYTES)];
        match (self.is_key && !self.is_shortened(), self.size) {
            (true, 4) => Some(("int32", i32::from_be_bytes(bytes.try_into().ok()?).to_string())),
            (true, 8) => Some(("int64", i64::from_be_bytes(bytes.try_into().ok()?).to_string())),
            (true, 16) => {
                let groups = [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| hex(&bytes[group]).replace(' ', ""));
                Some(("UUID", groups.join("-")))
            }
            _ => {
                let runs = bytes.split(|byte| !(b' '..=b'~').contains(byte)).filter(|run| run.len() >= MIN_RUN_BYTES);
                let runs: Vec<_> = runs.map(String::from_utf8_lossy).collect();
                (3 * runs.concat().len() >= bytes.len()).then(|| ("binary", runs.join(" · ")))
            }
        }
    }

    pub(super) fn is_shortened(&self) -> bool {
        self.size > self.bytes.len()
    }

    /// `None` unless the bytes are UTF-8 without invisible control characters. A number of four bytes is often UTF-8.
    pub(super) fn text(&self) -> Option<&str> {
        let is_invisible = |character: char| character.is_control() && !matches!(character, '\t' | '\n' | '\r');
        str::from_utf8(&self.bytes).ok().filter(|text| !text.contains(is_invisible))
    }
}

/// The content for a cell. Words that are not content, such as `null`, are badges.
pub(super) fn inline(content: Option<&Content>) -> Html {
    let Some(content) = content else { return html! { span.badge { "null" } } };
    html! {
        @if content.size == 0 { span.badge { "empty" } }
        @else if let Some(text) = content.text() { bdi { (text) } }
        @else if let Some((kind, decoded)) = content.decode() { span.badge { (kind) } " " (decoded) }
        @else { span.badge { "hex" } " " (hex(&content.bytes)) }
        @if content.is_shortened() { "…" }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(" ")
}

/// Lines with the position, the bytes, and those of them that are printable ASCII.
pub(super) fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (index, line) in bytes.chunks(DUMP_LINE_BYTES).enumerate() {
        let text: String =
            line.iter().map(|byte| if byte.is_ascii_graphic() { char::from(*byte) } else { '.' }).collect();
        let _ = writeln!(dump, "{:04x} {:<2$} {text}", index * DUMP_LINE_BYTES, hex(line), 3 * DUMP_LINE_BYTES - 1);
    }
    dump
}

/// The timestamp of a record, with milliseconds. One outside of the years 1970 to 9000 stays a number.
pub(super) fn timestamp(unix_ms: i64) -> Html {
    const YEAR_9000_MS: i64 = 221_845_392_000_000;
    match Timestamp::from_millisecond(unix_ms) {
        Ok(time) if (0..YEAR_9000_MS).contains(&unix_ms) => html! {
            time datetime=(time) data-form="exact" { (time.strftime("%Y-%m-%d %H:%M:%S%.3f UTC")) }
        },
        _ if unix_ms == -1 => html! { (format::NONE) },
        _ => html! { (unix_ms) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn null_empty_text_and_bytes_look_different() {
        let cell = |text, is_base64, size| inline(Content::new(text, is_base64, size).as_ref()).into_string();
        assert_eq!(cell(None, false, None), r#"<span class="badge">null</span>"#);
        assert_eq!(cell(Some(""), false, None), r#"<span class="badge">empty</span>"#);
        assert_eq!(cell(Some("null<"), false, Some(9)), "<bdi>null&lt;</bdi>…");
        assert_eq!(cell(Some("\0*"), false, None), r#"<span class="badge">hex</span> 00 2a"#);
        assert_eq!(cell(Some("//4="), true, None), r#"<span class="badge">hex</span> ff fe"#);
    }

    #[test]
    fn a_dump_has_positions_and_a_time_has_milliseconds() {
        assert_eq!(
            hex_dump(b"key\0\xff123z"),
            "0000 6b 65 79 00 ff 31 32 33 key..123\n0008 7a                      z\n"
        );
        assert!(timestamp(1007).into_string().contains(">1970-01-01 00:00:01.007 UTC<"));
        assert_eq!([-1, i64::MAX].map(|time| timestamp(time).into_string()), ["–", "9223372036854775807"]);
    }
}
