// SPDX-License-Identifier: Apache-2.0
//! A hash of JSON values that is stable across releases. Not cryptographic.

use serde_json::Value;
use sha2::{Digest, Sha256};

/// The 64-bit FNV-1a hash of the value with sorted keys, as 16 hexadecimal digits.
pub fn of(value: &Value) -> String {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    let mut hash = OFFSET;
    write(value, &mut |bytes| {
        for byte in bytes {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    });
    format!("{hash:016x}")
}

/// A hash that does not help to guess a password in the value, as long as the salt is secret.
pub(crate) fn salted(salt: &str, value: &Value) -> String {
    of(&Sha256::digest(format!("{salt}{}", of(value))).to_vec().into())
}

fn write(value: &Value, out: &mut impl FnMut(&[u8])) {
    match value {
        Value::Object(fields) => {
            let mut names: Vec<_> = fields.keys().collect();
            names.sort();
            out(b"{");
            for name in names {
                // Quoted, so that different objects have different encodings.
                out(Value::from(name.as_str()).to_string().as_bytes());
                write(&fields[name], out);
            }
            out(b"}");
        }
        Value::Array(items) => {
            out(b"[");
            for item in items {
                write(item, out);
                out(b",");
            }
            out(b"]");
        }
        other => out(other.to_string().as_bytes()),
    }
}

/// The value of an annotation, in a form that fits into a field of the status and differs for different values.
pub(crate) fn shortened(request: &str, max_length: usize) -> String {
    if request.chars().count() <= max_length {
        return request.to_owned();
    }
    let start: String = request.chars().take(max_length / 2).collect();
    format!("{start}…{}", of(&request.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_hash_depends_on_values_but_not_on_the_order_of_keys() {
        let one: Value = serde_json::from_str(r#"{"a":1,"b":[true,"x"]}"#).unwrap();
        let two: Value = serde_json::from_str(r#"{"b":[true,"x"],"a":1}"#).unwrap();
        assert_eq!(of(&one), of(&two));
        assert_ne!(of(&one), of(&json!({"a": 1, "b": [true, "y"]})));
        assert_ne!(of(&json!(["ab", "c"])), of(&json!(["a", "bc"])));
    }

    #[test]
    fn the_hash_is_stable_across_releases() {
        // A changed hash would restart all brokers after an upgrade of the operator.
        assert_eq!(of(&json!("")), "07cc7607b4949e25");
    }
}
