// SPDX-License-Identifier: Apache-2.0
//! `odradek group lag`: how far all groups are behind.
use odradek_admin::overview::{LagAccuracy, LagSource, LagTime, Survey};
use odradek_admin::position::now_ms;
use odradek_client::Client;
use odradek_model::TopicName;

use crate::output::{self, Output, duration, or_dash};

pub(super) async fn run(client: &mut Client, output: Output, topic: Option<&TopicName>) -> anyhow::Result<()> {
    if let Some(topic) = topic {
        // Fails for a wrong name.
        client.topics(Some(std::slice::from_ref(topic))).await?;
    }
    let mut survey = Survey::new(client);
    let mut list = survey.groups("", topic.map(TopicName::as_str)).await?;
    let now = now_ms();
    survey.count_unread(&mut list.groups, now, |_, _| true).await;
    survey.add_verdicts(&mut list.groups, now).await;
    list.missing = survey.missing().to_vec();
    output::print_result(output, &list, |list| {
        let rows = list.groups.iter().map(|group| {
            [
                group.name.clone(),
                group.state.clone(),
                or_dash(group.members.as_ref().map(Vec::len)),
                records(group.lag, group.lag_accuracy),
                or_dash(group.lag_time.map(age)),
                or_dash(group.verdicts.first().map(|worst| &worst.summary)),
            ]
        });
        output::table(["GROUP", "STATE", "MEMBERS", "LAG", "OLDEST UNREAD", "PROGRESS"], rows)
            + &output::notes(&list.missing)
    })
}

pub(super) fn records(lag: Option<i64>, accuracy: LagAccuracy) -> String {
    or_dash(lag.map(|lag| format!("{}{lag}", accuracy.prefix())))
}

fn age(time: LagTime) -> String {
    let at_least = if time.source == LagSource::LowerBound { "at least " } else { "" };
    format!("{at_least}{}", duration(time.ms / 1000))
}
