// SPDX-License-Identifier: Apache-2.0
//! The form that switches tiered storage on for a topic.
use std::collections::BTreeMap;

use maud::html;
use odradek_admin::acl::Operation;
use odradek_admin::settings::{Setting, TIERING, topic_settings, value_of};
use odradek_admin::topic::TopicChange;
use odradek_admin::{Error, topic_name};
use odradek_client::Client;

use super::amount::{Amount, SIZE_UNITS, TIME_UNITS};
use super::change::Change;
use super::controls::{self, Controls};
use super::defaults;
use super::form::{Context, Form, Kind, Load, Right};
use super::input::Input;
use super::topics::object;
use crate::html::{Tone, notice};

const TIME: Amount = Amount {
    setting: "local.retention.ms",
    unit_field: "timeUnit",
    label: "Local retention time",
    units: TIME_UNITS,
    can_be_unlimited: true,
};
const SIZE: Amount = Amount {
    setting: "local.retention.bytes",
    unit_field: "sizeUnit",
    label: "Local retention size per partition",
    units: SIZE_UNITS,
    can_be_unlimited: true,
};
const CONTROLS: Controls = Controls { texts: &[], amounts: &[TIME, SIZE] };

pub(super) static ENABLE: Form = Form {
    label: "Enable tiered storage",
    path: "/topics/{name}/enable-tiering",
    keys: &[],
    kind: Kind::Plain,
    object,
    right: Right::OnObject(Operation::AlterConfigs),
    load: Load::Brokers(|client, input| Box::pin(load(client, input))),
    fields: |input| {
        vec![
            TIME.field(input)
                .hint("How long uploaded records also stay on the volumes. It should cover the usual lag."),
            SIZE.field(input).hint("If both fields are empty, the volumes usually keep as much as before."),
        ]
    },
    parse: |input| {
        let mut wanted = BTreeMap::from([(TIERING.to_owned(), "true".to_owned())]);
        // This form has no lines of other settings, so a link cannot add any.
        for amount in CONTROLS.amounts {
            wanted.extend(amount.parse(input)?.map(|number| (amount.setting.to_owned(), number.to_string())));
        }
        let (set, unset) = controls::edits(input, wanted)?;
        Ok(Change::AlterTopic(TopicChange { name: input.get("name").to_owned(), partitions: None, set, unset }))
    },
};

async fn load(client: &mut Client, input: &mut Input) -> Result<Context, Error> {
    let settings = topic_settings(client, &topic_name(input.get("name"))?).await?;
    defaults::load(client, input, &settings).await;
    // The controls cannot show -2, which stands for the topic's retention. Such a value stays unless it is replaced.
    let is_shown = |setting: &&Setting| {
        setting.value.as_deref() != Some("-2") && CONTROLS.amounts.iter().any(|amount| amount.setting == setting.name)
    };
    let before = CONTROLS.load(input, settings.iter().filter(is_shown));
    Ok(Context::introduction(html! {
        (before)
        p {
            "The brokers upload the records of topic " strong { (input.get("name")) } " to the cluster's bucket, including \
             those that it already contains. Clients read them as before, and the topic's retention still applies."
        }
        @if value_of(&settings, TIERING).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            (notice(Tone::Neutral, "Tiered storage is already enabled for this topic."))
        } @else {
            (notice(Tone::Warning, "If you switch it off again later, the records that are only in the bucket are deleted."))
        }
    }))
}
