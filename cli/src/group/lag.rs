// SPDX-License-Identifier: Apache-2.0
//! `odradek group lag`: how far all groups are behind.
use odradek_admin::overview::{LagSource, LagTime, Survey};
use odradek_admin::position::now_ms;
use odradek_client::Client;
use odradek_model::TopicName;

use crate::output::{self, Output, duration, escaped, or_dash};

pub(super) async fn run(client: &mut Client, output: Output, topic: Option<&TopicName>) -> anyhow::Result<()> {
    if let Some(topic) = topic {
        // Fails for a wrong name.
        client.topics(Some(std::slice::from_ref(topic))).await?;
    }
    let mut survey = Survey::new(client);
    let mut list = survey.groups("", topic.map(TopicName::as_str)).await?;
    survey.read_lag_times(&mut list.groups, now_ms(), |_, _| true).await;
    list.missing = survey.missing().to_vec();
    output::print_result(output, &list, |list| {
        let rows = list.groups.iter().map(|group| {
            [
                escaped(&group.name),
                group.state.clone(),
                or_dash(group.members.as_ref().map(Vec::len)),
                or_dash(group.lag),
                or_dash(group.lag_time.map(age)),
            ]
        });
        output::table(["GROUP", "STATE", "MEMBERS", "LAG", "OLDEST UNREAD"], rows) + &output::notes(&list.missing)
    })
}

fn age(time: LagTime) -> String {
    let at_least = if time.source == LagSource::LowerBound { "at least " } else { "" };
    format!("{at_least}{}", duration(time.ms / 1000))
}
