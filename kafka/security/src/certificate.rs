// SPDX-License-Identifier: Apache-2.0
//! Reads the subject, the public key and the expiry of an X.509 certificate (RFC 5280). Verifies nothing: the TLS
//! library has done that.

pub(crate) mod normalized;

use std::fmt::Write as _;

use thiserror::Error;

/// Parts of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Certificate {
    /// The subject's distinguished name, written as Java does in `X500Principal.getName()`, since ACLs and mapping
    /// rules of Kafka's users contain it: RFC 2253, e.g. `CN=orders,OU=shop,O=Example`.
    pub subject: String,
    /// The end of its validity, in seconds since 1970.
    pub not_after: i64,
    /// The subject's public key: the SubjectPublicKeyInfo in DER.
    pub public_key: Vec<u8>,
}

/// The bytes are not an X.509 certificate in DER.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("not an X.509 certificate")]
pub struct InvalidCertificate;

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const OBJECT_ID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// The optional version of a certificate: `[0] EXPLICIT`.
const VERSION: u8 = 0xa0;
/// UTF8String, PrintableString, TeletexString, IA5String.
const STRINGS: [u8; 4] = [0x0c, 0x13, 0x14, 0x16];

/// Attribute types that have a name in RFC 2253, by their encoded object id.
const NAMES: [(&[u8], &str); 9] = [
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25], "DC"),
    (&[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1], "UID"),
];

impl Certificate {
    /// Reads a certificate in DER.
    ///
    /// # Errors
    /// Fails if the bytes do not have the structure of an X.509 certificate, or if its expiry time or subject is
    /// malformed.
    pub fn parse(der: &[u8]) -> Result<Self, InvalidCertificate> {
        let mut certificate = Values(Values(der).expect(SEQUENCE)?);
        let mut fields = Values(certificate.expect(SEQUENCE)?);
        if fields.0.first() == Some(&VERSION) {
            fields.next()?;
        }
        // Serial number, signature algorithm, issuer.
        for _ in 0..3 {
            fields.next()?;
        }
        let mut validity = Values(fields.expect(SEQUENCE)?);
        validity.next()?;
        let not_after = seconds(&validity.next()?)?;
        let subject = distinguished_name(fields.expect(SEQUENCE)?)?;
        let public_key = fields.next()?;
        if public_key.tag != SEQUENCE {
            return Err(InvalidCertificate);
        }
        Ok(Self { subject, not_after, public_key: public_key.encoded.to_vec() })
    }
}

/// A value in DER.
struct Value<'a> {
    tag: u8,
    content: &'a [u8],
    /// With tag and length.
    encoded: &'a [u8],
}

/// Successive values in DER.
struct Values<'a>(&'a [u8]);

impl<'a> Values<'a> {
    fn next(&mut self) -> Result<Value<'a>, InvalidCertificate> {
        let (&[tag, first], rest) = self.0.split_first_chunk::<2>().ok_or(InvalidCertificate)?;
        let (length, rest) = if first < 0x80 {
            (usize::from(first), rest)
        } else {
            // No certificate needs more than four bytes for a length.
            let count = usize::from(first & 0x7f);
            let (bytes, rest) = rest.split_at_checked(count).ok_or(InvalidCertificate)?;
            if !(1..=4).contains(&count) {
                return Err(InvalidCertificate);
            }
            (bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
        };
        let (content, after) = rest.split_at_checked(length).ok_or(InvalidCertificate)?;
        let encoded = &self.0[..self.0.len() - after.len()];
        self.0 = after;
        Ok(Value { tag, content, encoded })
    }

    /// The content of the next value, which must have this tag.
    fn expect(&mut self, tag: u8) -> Result<&'a [u8], InvalidCertificate> {
        let value = self.next()?;
        if value.tag == tag { Ok(value.content) } else { Err(InvalidCertificate) }
    }
}

/// Writes a name: the last relative name first.
fn distinguished_name(der: &[u8]) -> Result<String, InvalidCertificate> {
    let (mut values, mut names) = (Values(der), Vec::new());
    while !values.0.is_empty() {
        let (mut attributes, mut name) = (Values(values.expect(SET)?), String::new());
        while !attributes.0.is_empty() {
            if !name.is_empty() {
                name.push('+');
            }
            let mut attribute = Values(attributes.expect(SEQUENCE)?);
            write_attribute(&mut name, attribute.expect(OBJECT_ID)?, &attribute.next()?)?;
        }
        names.push(name);
    }
    names.reverse();
    Ok(names.join(","))
}

fn write_attribute(name: &mut String, id: &[u8], value: &Value<'_>) -> Result<(), InvalidCertificate> {
    let known = NAMES.iter().find(|(known, _)| *known == id);
    match known {
        Some((_, keyword)) => name.push_str(keyword),
        None => write_object_id(name, id)?,
    }
    name.push('=');
    match std::str::from_utf8(value.content) {
        Ok(text) if known.is_some() && STRINGS.contains(&value.tag) => write_text(name, text),
        _ => {
            name.push('#');
            for byte in value.encoded {
                let _ = write!(name, "{byte:02x}");
            }
        }
    }
    Ok(())
}

/// Escapes special characters, and spaces at the start and end.
fn write_text(name: &mut String, text: &str) {
    let inner = text.trim_matches([' ', '\r']);
    let start = text.len() - text.trim_start_matches([' ', '\r']).len();
    for (at, char) in text.char_indices() {
        if ",=+<>#;\"\\".contains(char) || at < start || at >= start + inner.len() {
            name.push('\\');
        }
        if char == '\0' { name.push_str("\\00") } else { name.push(char) }
    }
}

/// Writes the numbers of an object id, e.g. `1.2.840.113549.1.9.1`.
fn write_object_id(name: &mut String, id: &[u8]) -> Result<(), InvalidCertificate> {
    let (mut number, mut is_first) = (0u64, true);
    for byte in id {
        number = number.checked_mul(128).ok_or(InvalidCertificate)? | u64::from(byte & 0x7f);
        if byte & 0x80 != 0 {
            continue;
        }
        // The first two numbers are encoded as one.
        let _ = if is_first {
            let root = (number / 40).min(2);
            write!(name, "{root}.{}", number - root * 40)
        } else {
            write!(name, ".{number}")
        };
        (number, is_first) = (0, false);
    }
    if is_first { Err(InvalidCertificate) } else { Ok(()) }
}

/// A time as seconds since 1970: `YYMMDDHHMMSSZ` until 2049, else `YYYYMMDDHHMMSSZ`.
fn seconds(time: &Value<'_>) -> Result<i64, InvalidCertificate> {
    let digits = time.content.strip_suffix(b"Z").ok_or(InvalidCertificate)?;
    if !digits.iter().all(u8::is_ascii_digit) {
        return Err(InvalidCertificate);
    }
    let number = |digits: &[u8]| digits.iter().fold(0, |number, digit| number * 10 + i64::from(digit - b'0'));
    let (year, rest) = match (time.tag, digits.len()) {
        (UTC_TIME, 12) => match number(&digits[..2]) {
            year @ 50.. => (1900 + year, &digits[2..]),
            year => (2000 + year, &digits[2..]),
        },
        (GENERALIZED_TIME, 14) => (number(&digits[..4]), &digits[4..]),
        _ => return Err(InvalidCertificate),
    };
    let [month, day, hour, minute, second] = [0, 2, 4, 6, 8].map(|at| number(&rest[at..at + 2]));
    if !(1..=12).contains(&month) {
        return Err(InvalidCertificate);
    }
    // Days since 1970. Years start in March, so that a leap day is the last day of its year.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let days = year * 365 + leap_days + (month * 153 + 2) / 5 + day - 1 - 719_468;
    Ok(((days * 24 + hour) * 60 + minute) * 60 + second)
}

#[cfg(test)]
mod tests;
