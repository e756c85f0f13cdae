// SPDX-License-Identifier: Apache-2.0
//! Pairs each branch of one combined schema with a distinct branch of another. The algorithm is bipartite matching with
//! augmenting paths.

use std::collections::{HashMap, VecDeque};

use super::graph::{Branch, NodeId};
use crate::error::Error;

/// Whether all of `fewer` find a partner in `more`. The work is proportional to the calls of `fits`, and a branch whose text
/// has not changed usually needs one.
pub(super) fn covers(
    fewer: &[Branch],
    more: &[Branch],
    fits: &mut dyn FnMut(NodeId, NodeId) -> Result<bool, Error>,
) -> Result<bool, Error> {
    let by_text: HashMap<_, _> = more.iter().enumerate().map(|(at, branch)| (branch.fingerprint, at)).collect();
    let (mut partners, mut unmatched) = (vec![None; more.len()], Vec::new());
    for branch in fewer {
        match by_text.get(&branch.fingerprint) {
            Some(&at) if fits(branch.node, more[at].node)? => partners[at] = Some(branch.node),
            _ => unmatched.push(branch.node),
        }
    }
    for node in unmatched {
        // For each of `more`: the node that could move to it, and the place that this node would leave.
        let mut moves = vec![None; more.len()];
        let (mut queue, mut free) = (VecDeque::from([(node, None)]), None);
        while free.is_none() {
            let Some((node, place)) = queue.pop_front() else { return Ok(false) };
            for (at, candidate) in more.iter().enumerate() {
                if fits(node, candidate.node)? && moves[at].is_none() {
                    moves[at] = Some((node, place));
                    match partners[at] {
                        Some(partner) => queue.push_back((partner, Some(at))),
                        None => free = free.or(Some(at)),
                    }
                }
            }
        }
        while let Some(at) = free
            && let Some((node, place)) = moves[at]
        {
            (partners[at], free) = (Some(node), place);
        }
    }
    Ok(true)
}
