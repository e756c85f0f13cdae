// SPDX-License-Identifier: Apache-2.0
//! `odradek queue list` and `odradek queue describe`.
use odradek_admin::{format_duration, queue};
use odradek_client::Client;

use crate::group;
use crate::output::{self, Output, joined, or_dash};

pub(super) async fn list(client: &mut Client, output: Output) -> anyhow::Result<()> {
    output::print_result(output, &queue::list(client).await?, |list| {
        let rows = list.queues.iter().map(|row| {
            [
                row.name.clone(),
                joined(&row.topics),
                or_dash(row.workers),
                or_dash(row.unfinished),
                or_dash(row.queue.map(|jobs| jobs.waiting)),
                or_dash(row.queue.map(|jobs| jobs.locked)),
                or_dash(row.queue.map(|jobs| jobs.delayed)),
                or_dash(row.queue.map(|jobs| jobs.dead)),
                or_dash(row.queue.and_then(|jobs| jobs.oldest_age_ms).map(format_duration)),
            ]
        });
        let header = ["QUEUE", "TOPICS", "WORKERS", "UNFINISHED", "WAITING", "LOCKED", "DELAYED", "DEAD", "OLDEST"];
        output::table(header, rows) + &output::notes(&list.missing)
    })
}

pub(super) async fn describe(client: &mut Client, output: Output, name: &str) -> anyhow::Result<()> {
    output::print_result(output, &queue::describe(client, name).await?, |queue| {
        let letters = match (&queue.dead_letter_topic, queue.dead_letters) {
            (Some(topic), Some(0)) => format!("\ndead letters to redrive: none in {topic}\n"),
            (Some(topic), Some(count)) => format!("\ndead letters to redrive: up to {count} in {topic}\n"),
            _ => String::new(),
        };
        group::describe::text(&queue.group) + &letters
    })
}
