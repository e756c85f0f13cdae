// SPDX-License-Identifier: Apache-2.0
//! The payloads that clients push (KIP-714), and the patterns of subscriptions. Whatever a payload contains, what the broker
//! forwards is valid, has as many points as the broker has counted, and is not much larger.

use std::collections::BTreeMap;

use arbitrary::{Result, Unstructured};
use odradek_client_metrics::{Report, Selection, Sender, Subscription};

/// The target. The input is the payload itself, so the corpus has valid samples.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let payload = input.bytes(input.len())?;
    let sender = Sender::default();
    let mut subscriptions = vec![Subscription::for_all_clients(vec!["*".to_owned()], 1000)];
    let settings = BTreeMap::from([("match".to_owned(), String::from_utf8_lossy(payload).into_owned())]);
    subscriptions.extend(Subscription::parse(&settings).ok());
    let selection = Selection::new(&subscriptions, &sender.client);
    let Ok(report) = Report::parse(payload, &selection) else { return Ok(()) };
    let forwarded = report.encode(&sender, 1_700_000_000_000);
    assert!(forwarded.len() <= 1024 + 8 * payload.len(), "{} bytes for {report:?}", forwarded.len());
    let again = Report::parse(&forwarded, &selection).expect("the broker writes valid Protobuf");
    // The prefix of a name that is not a standard one can make it too long for a push.
    assert_eq!(again.points() + again.dropped_points(), report.points(), "{report:?}");
    Ok(())
}
