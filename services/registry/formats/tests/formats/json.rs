// SPDX-License-Identifier: Apache-2.0
//! The JSON value that keeps order and digits.

use odradek_registry_formats::{Budget, Error, Json, MAX_DEPTH};

fn parse(text: &str) -> Result<Json, Error> {
    Json::parse(text, &mut Budget::default())
}

#[test]
fn order_and_digits_are_kept() -> Result<(), Error> {
    let value = parse(r#" {"b": 0, "a": [1.50, {}], "b": "\u00e9\u001f"} "#)?;
    assert_eq!(value.to_string(), r#"{"b":"é\u001F","a":[1.50,{}]}"#);
    assert_eq!(format!("{value:#}"), "{\n  \"b\": \"é\\u001F\",\n  \"a\": [\n    1.50,\n    {}\n  ]\n}");
    Ok(())
}

#[test]
fn all_short_texts_are_valid_as_in_serde_json() {
    let tokens = ["", "[", "]", "{", "}", ",", "\"é\":", "\"", "\\", "0", "1", "-", ".", "e", " ", "null", "//"];
    for number in 0..tokens.len().pow(4) {
        let text: String = (0..4).map(|place| tokens[number / tokens.len().pow(place) % tokens.len()]).collect();
        assert_eq!(parse(&text).is_ok(), text.parse::<serde_json::Value>().is_ok(), "{text}");
    }
}

#[test]
fn nesting_is_bounded() {
    let nested = |depth| parse(&("[".repeat(depth) + &"]".repeat(depth))).err();
    assert_eq!([nested(MAX_DEPTH), nested(MAX_DEPTH + 1)], [None, Some(Error::TooDeep)]);
}
