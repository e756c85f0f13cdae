// SPDX-License-Identifier: Apache-2.0
//! Finds fields and enum values that use a reserved number or name.

use std::collections::HashSet;

use super::tree::{Message, Ranges};
use crate::budget::Budget;
use crate::error::Error;

/// Checks a message and all types within it. The parser has bounded the depth of the recursion.
pub(super) fn check(message: &Message, budget: &mut Budget) -> Result<(), Error> {
    let fields = message.fields.iter().map(|field| (&field.name, field.number.cast_signed()));
    check_members(&message.name, fields, &message.reserved, budget)?;
    for enumeration in &message.enums {
        let values = enumeration.values.iter().map(|value| (&value.name, value.number));
        check_members(&enumeration.name, values, &enumeration.reserved, budget)?;
    }
    message.nested().try_for_each(|nested| check(nested, budget))
}

fn check_members<'a>(
    owner: &str,
    members: impl Iterator<Item = (&'a String, i32)>,
    reserved: &[Ranges],
    budget: &mut Budget,
) -> Result<(), Error> {
    let names: HashSet<&String> = reserved.iter().flat_map(|ranges| &ranges.names).collect();
    let numbers: Vec<(i32, i32)> = reserved.iter().flat_map(|ranges| &ranges.numbers).copied().collect();
    for (name, number) in members {
        budget.spend_bytes(name.len() + numbers.len())?;
        if names.contains(name) {
            return Err(Error::invalid(format!("'{owner}.{name}' uses a reserved name")));
        }
        if numbers.iter().any(|&(first, last)| (first..=last).contains(&number)) {
            return Err(Error::invalid(format!("'{owner}.{name}' uses the reserved number {number}")));
        }
    }
    Ok(())
}
