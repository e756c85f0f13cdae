// SPDX-License-Identifier: Apache-2.0
//! The records of the demo. An order depends only on its number, so the examples in the docs always find something.
use bytes::Bytes;
use odradek_client::NewRecord;

/// Key and city.
const CUSTOMERS: [(&str, &str); 12] = [
    ("alice", "Lisbon"),
    ("bob", "Toronto"),
    ("chen", "Singapore"),
    ("dora", "Berlin"),
    ("emeka", "Lagos"),
    ("franz", "Prague"),
    ("greta", "Stockholm"),
    ("hana", "Osaka"),
    ("ines", "Bogotá"),
    ("jamal", "Amman"),
    ("kiran", "Pune"),
    ("milena", "Vienna"),
];
/// Name, and price in cents.
const PRODUCTS: [(&str, u64); 6] =
    [("thread", 349), ("notebook", 1250), ("ink", 1890), ("pen", 6400), ("lamp", 13_900), ("typewriter", 28_950)];

pub(super) fn order(number: i64, timestamp: i64) -> NewRecord {
    // Fibonacci hashing; each choice takes other bits.
    let hash = (number.unsigned_abs() + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let choose = |shift: u32, choices: usize| usize::from((hash >> shift) as u16) % choices;
    let ((name, city), (product, price)) =
        (CUSTOMERS[choose(48, CUSTOMERS.len())], PRODUCTS[choose(40, PRODUCTS.len())]);
    let status = match choose(32, 10) {
        0 => "CANCELLED",
        1 | 2 => "PENDING",
        _ => "PAID",
    };
    let (id, quantity) = (10_000 + number, 1 + choose(24, 3) as u64);
    let total = format!("{}.{:02}", price * quantity / 100, price * quantity % 100);
    let customer = format!(r#"{{"name":"{name}","city":"{city}"}}"#);
    let item = format!(r#"{{"product":"{product}","quantity":{quantity}}}"#);
    let value = format!(r#"{{"id":{id},"status":"{status}","total":{total},"customer":{customer},"items":[{item}]}}"#);
    let headers = vec![
        (Bytes::from("source"), Some(Bytes::from(["web", "app"][choose(16, 2)]))),
        (Bytes::from("trace-id"), Some(Bytes::from(format!("{hash:016x}")))),
    ];
    NewRecord { key: Some(name.into()), value: Some(value.into()), headers, timestamp }
}

/// A customer looks at a product.
pub(super) fn click(number: i64, timestamp: i64) -> NewRecord {
    let number = number.unsigned_abs() as usize;
    let (name, product) = (CUSTOMERS[number % CUSTOMERS.len()].0, PRODUCTS[number / 5 % PRODUCTS.len()].0);
    let value = format!(r#"{{"customer":"{name}","page":"/products/{product}"}}"#);
    NewRecord { key: Some(name.into()), value: Some(value.into()), headers: Vec::new(), timestamp }
}

/// Each customer, updates of three, and one that is deleted by a tombstone.
pub(super) fn customers(timestamp: i64) -> Vec<NewRecord> {
    const DELETED: (&str, &str) = ("josef", "Prague");
    let record = |(name, city): (&'static str, &str), tier: Option<&str>| NewRecord {
        key: Some(name.into()),
        value: tier.map(|tier| format!(r#"{{"name":"{name}","city":"{city}","tier":"{tier}"}}"#).into()),
        headers: Vec::new(),
        timestamp,
    };
    let created = CUSTOMERS.into_iter().chain([DELETED]).map(|customer| record(customer, Some("standard")));
    let updated = CUSTOMERS.into_iter().take(3).map(|customer| record(customer, Some("gold")));
    created.chain(updated).chain([record(DELETED, None)]).collect()
}

/// A job for each customer.
pub(super) fn emails(timestamp: i64) -> Vec<NewRecord> {
    let email = |(name, _): (&'static str, &str)| NewRecord {
        key: Some(name.into()),
        value: Some(format!(r#"{{"to":"{name}@example.com","template":"welcome"}}"#).into()),
        headers: Vec::new(),
        timestamp,
    };
    CUSTOMERS.into_iter().map(email).collect()
}

/// A review by each customer, as JSON that still has to be encoded.
pub(super) fn reviews(timestamp: i64, has_comments: bool) -> Vec<NewRecord> {
    const COMMENTS: [&str; 5] =
        ["Arrived broken", "Took three weeks", "Does its job", "Good value", "I use it every day"];
    let review = |(index, (name, _)): (usize, (&'static str, &str))| {
        let number = index + usize::from(has_comments);
        let (product, stars) = (PRODUCTS[number % PRODUCTS.len()].0, 1 + number % COMMENTS.len());
        let comment = if has_comments { format!(r#","comment":"{}""#, COMMENTS[stars - 1]) } else { String::new() };
        let value = format!(r#"{{"customer":"{name}","product":"{product}","stars":{stars}{comment}}}"#);
        NewRecord { key: Some(name.into()), value: Some(value.into()), headers: Vec::new(), timestamp }
    };
    CUSTOMERS.into_iter().enumerate().map(review).collect()
}
