// SPDX-License-Identifier: Apache-2.0
//! Divides the limits on metrics and lists among accounts, so that one account cannot hide the topics or groups of another.
//!
//! A report is built again each time, so nothing has to be kept free: a lone account may use the whole limit.
use std::collections::{BTreeMap, BTreeSet};

use odradek_model::Account;

/// Orders the items so that their owners take turns, and each prefix of the result is divided evenly. `charge` returns the
/// owner of an item and its cost. The items of one owner keep their order.
pub(crate) fn in_turns<T, K: Ord>(items: impl IntoIterator<Item = T>, charge: impl Fn(&T) -> (K, usize)) -> Vec<T> {
    let mut totals = BTreeMap::<K, usize>::new();
    let with_total = |item| {
        let (owner, cost) = charge(&item);
        let total = totals.entry(owner).or_default();
        *total += cost;
        (*total, item)
    };
    let mut ranked: Vec<_> = items.into_iter().map(with_total).collect();
    ranked.sort_by_key(|(total, _)| *total);
    ranked.into_iter().map(|(_, item)| item).collect()
}

/// Keeps at most `limit` items, in their order. The last items of the owners that have the most are left out.
pub(crate) fn take_evenly<T, K: Ord>(
    items: impl IntoIterator<Item = T>,
    limit: usize,
    owner: impl Fn(&T) -> K,
) -> Vec<T> {
    let mut kept = in_turns(items.into_iter().enumerate(), |(_, item)| (owner(item), 1));
    kept.truncate(limit);
    kept.sort_by_key(|(position, _)| *position);
    kept.into_iter().map(|(_, item)| item).collect()
}

/// For details that an account gets completely or not at all: the accounts that do not fit into `limit`, which are those with
/// the highest total cost. An account in `excluded_before` returns only once it fits twice, so that its series do not come and go.
pub(crate) fn accounts_beyond<'a>(
    costs: impl IntoIterator<Item = (&'a Account, usize)>,
    limit: usize,
    excluded_before: &BTreeSet<Account>,
) -> BTreeSet<Account> {
    let mut totals = BTreeMap::<&Account, usize>::new();
    for (account, cost) in costs {
        *totals.entry(account).or_default() += cost;
    }
    let with_need = |(account, total): (&'a Account, usize)| {
        (if excluded_before.contains(account) { 2 * total } else { total }, total, account)
    };
    let (mut free, mut excluded) = (limit, BTreeSet::new());
    for (needed, total, account) in totals.into_iter().map(with_need).collect::<BTreeSet<_>>() {
        if needed <= free {
            free -= total;
        } else {
            excluded.insert(account.clone());
        }
    }
    excluded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owners_with_the_most_items_lose_some() {
        let kept = |items: &str| String::from_iter(take_evenly(items.chars(), 5, |owner| *owner));
        assert_eq!(["aaaaaaa", "aaaaaab", "aaaabbbbc", "aba"].map(kept), ["aaaaa", "aaaab", "aabbc", "aba"]);
        assert_eq!(in_turns([('a', 3), ('b', 1), ('b', 1)], |item| *item), [('b', 1), ('b', 1), ('a', 3)]);
    }
}
