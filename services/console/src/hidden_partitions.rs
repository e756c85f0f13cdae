// SPDX-License-Identifier: Apache-2.0
//! Removes the partitions that a visitor may not describe from the operator's texts about balancing.
//!
//! The console reads these texts with its own permissions on Kubernetes, so no broker has filtered them. The operator
//! writes each partition as `TOPIC-INDEX`. Such a word stays only if a broker describes the topic to the visitor, so
//! deleted topics and shortened names are hidden too.
use std::collections::BTreeSet;

use odradek_admin::Error;
use odradek_admin::overview::Survey;

use crate::platform::ClusterStatus;

/// Stands in place of a partition's name.
const HIDDEN: &str = "(hidden partition)";

/// Hides the partitions of all topics that the account of `survey` cannot describe.
pub(crate) async fn hide_partitions(
    survey: &mut Survey<'_>,
    mut status: ClusterStatus,
) -> Result<ClusterStatus, Error> {
    let mut named = BTreeSet::new();
    replace_partitions(&mut status, |topic| {
        named.insert(topic.to_owned());
        true
    });
    if !named.is_empty() {
        let visible = survey.visible_topics(&named).await?;
        replace_partitions(&mut status, |topic| visible.contains(topic));
    }
    Ok(status)
}

/// Hides all partitions, for the case that no broker can be asked about the visitor's permissions.
pub(crate) fn hide_all_partitions(mut status: ClusterStatus) -> ClusterStatus {
    replace_partitions(&mut status, |_| false);
    status
}

fn replace_partitions(status: &mut ClusterStatus, mut is_visible: impl FnMut(&str) -> bool) {
    let balanced = status.conditions.iter_mut().filter(|condition| condition.type_ == "Balanced");
    for text in balanced.map(|condition| &mut condition.message).chain(&mut status.rebalance) {
        *text = replace_words(text, &mut is_visible);
    }
    let Some(balancing) = &mut status.balancing else { return };
    if let Some(text) = &mut balancing.message {
        *text = replace_words(text, &mut is_visible);
    }
    for moved in &mut balancing.moves {
        // The reason follows the semicolon. It can name a zone such as `westeurope-1`, but no partition.
        let text = &mut moved.description;
        let (change, reason) = text.split_at(text.find(';').unwrap_or(text.len()));
        *text = replace_words(change, &mut is_visible) + reason;
    }
}

fn replace_words(text: &str, is_visible: &mut impl FnMut(&str) -> bool) -> String {
    let is_separator = |character: char| !character.is_ascii_alphanumeric() && !"._-".contains(character);
    let mut replaced = String::new();
    for piece in text.split_inclusive(is_separator) {
        let (word, rest) = piece.split_at(piece.trim_end_matches(is_separator).trim_end_matches('.').len());
        let partition =
            word.rsplit_once('-').filter(|(topic, index)| !topic.is_empty() && index.parse::<u32>().is_ok());
        replaced.push_str(if partition.is_none_or(|(topic, _)| is_visible(topic)) { word } else { HIDDEN });
        replaced.push_str(rest);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::{Balancing, BalancingMove, Condition};

    #[test]
    fn no_text_about_balancing_names_a_topic_that_the_visitor_may_not_describe() {
        for topic in ["secret", "orders-1.secret", "secret_orders", "secret-7", "secret..."] {
            let message = format!("because of {topic}-0, orders-12 and {topic}-3.");
            let moves = [topic, "orders"].map(|name| BalancingMove {
                time_ms: None,
                description: format!("{name}-3: leader 0 -> 2; the topic prefers leaders in zone west-1"),
            });
            let condition = Condition { type_: "Balanced".into(), message: message.clone(), ..Condition::default() };
            let mut status = ClusterStatus {
                rebalance: Some(message.clone()),
                conditions: vec![condition],
                balancing: Some(Balancing { message: Some(message), moves: moves.to_vec(), ..Balancing::default() }),
                ..ClusterStatus::default()
            };
            replace_partitions(&mut status, |name| name == "orders");
            let text = format!("{status:?}");
            assert!(!text.contains("secret") && text.contains(&moves[1].description), "{text}");
            assert_eq!(status.conditions[0].message, format!("because of {HIDDEN}, orders-12 and {HIDDEN}."));
        }
    }
}
