// SPDX-License-Identifier: Apache-2.0
//! Commits the position of each table to the capture's group, with a report in the metadata, so that the console can show the
//! table (`docs/protocol/tables.md`, "Reports"). No writer waits for it, and nothing depends on its success.

use std::collections::BTreeMap;
use std::time::Duration;

use odradek_admin::table_report::{REPORT_INTERVAL_MS, REPORT_PARTITION, TableReport, TableState};
use odradek_capture_iceberg::Environment as _;
use odradek_client::{Client, ClientConfig, Commit, Committer, Error, Subject};
use odradek_model::{Offset, TopicPartition};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::errors::without_quotation;
use crate::options::TableOptions;
use crate::status::{State, Status};
use crate::system::System;

/// The pause between two rounds, and so the shortest time between two reports of a table.
const PAUSE: Duration = Duration::from_secs(2);
/// The time after which an unchanged report is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_millis(REPORT_INTERVAL_MS.unsigned_abs());
/// The timeout of one table's report, and of all the last reports together.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Kafka's value for a partition without a committed offset.
const NO_OFFSET: Offset = -1;

/// A report without its time, and the next offset of each partition.
type Content = (TableReport, BTreeMap<i32, Offset>);

struct Table {
    options: TableOptions,
    status: Status,
    /// The last content that a coordinator has accepted or rejected, and when.
    sent: Option<(Content, Instant)>,
}

pub(crate) struct Reporter {
    config: watch::Receiver<ClientConfig>,
    client: Client,
    group: String,
    /// The fields that are the same for all tables.
    common: TableReport,
    tables: Vec<Table>,
    has_warned: bool,
}

impl Reporter {
    pub(crate) fn new(
        config: watch::Receiver<ClientConfig>,
        group: String,
        common: TableReport,
        tables: impl Iterator<Item = (TableOptions, Status)>,
    ) -> Self {
        let client = Client::unconnected(config.borrow().clone());
        let tables = tables.map(|(options, status)| Table { options, status, sent: None }).collect();
        Self { config, client, group, common, tables, has_warned: false }
    }

    /// Reports until the writers have ended, and then once more.
    pub(crate) async fn run(mut self, writers: impl Future<Output = ()>) {
        let rounds = async {
            loop {
                sleep(PAUSE).await;
                self.report_all(false).await;
            }
        };
        tokio::select! {
            () = writers => {}
            () = rounds => {}
        }
        // A round that was cancelled may still have published its report, so the last one must not count as unchanged.
        self.tables.iter_mut().for_each(|table| table.sent = None);
        let _ = timeout(REPORT_TIMEOUT, self.report_all(true)).await;
    }

    /// Each table has its own request, so that a missing topic does not hide the other tables.
    async fn report_all(&mut self, has_ended: bool) {
        self.client.set_config(self.config.borrow().clone());
        for index in 0..self.tables.len() {
            let table = &self.tables[index];
            let content = describe(table, &self.common, has_ended);
            if table.sent.as_ref().is_some_and(|(sent, at)| *sent == content && at.elapsed() < REPEAT_INTERVAL) {
                continue;
            }
            let topic = table.options.topic.clone();
            let carrier = TopicPartition { topic: topic.clone(), partition: REPORT_PARTITION };
            match timeout(REPORT_TIMEOUT, Box::pin(self.send(carrier, content.clone()))).await {
                // After this refusal, the topic is missing or may not be read, which the table's writer reports.
                Ok(Ok(()) | Err(Error::Refused { subject: Subject::Partition(_), .. })) => {}
                Ok(Err(error)) if !error.is_retriable() => {
                    if !std::mem::replace(&mut self.has_warned, true) {
                        let group = &self.group;
                        tracing::warn!(%topic, group, %error, "cannot commit offsets; the console will not show the table");
                    }
                }
                // The other tables have the same coordinator. The next round tries again.
                Ok(Err(_)) | Err(_) => return,
            }
            self.tables[index].sent = Some((content, Instant::now()));
        }
    }

    async fn send(&mut self, carrier: TopicPartition, (report, offsets): Content) -> Result<(), Error> {
        let name = |partition| TopicPartition { topic: carrier.topic.clone(), partition };
        let mut offsets: BTreeMap<_, _> = offsets.into_iter().map(|(index, offset)| (name(index), offset)).collect();
        // A table that cannot be opened has no position. The offset of an earlier process then still shows the lag.
        let offset = match offsets.remove(&carrier) {
            Some(offset) => offset,
            None => self.client.committed_offsets(&self.group).await?.remove(&carrier).unwrap_or(NO_OFFSET),
        };
        let mut commits = Commit::of_offsets(&offsets);
        let metadata = TableReport { time_ms: System.now_ms(), ..report }.encode();
        commits.insert(carrier, Commit { offset, metadata });
        self.client.commit(&self.group, &Committer::NO_MEMBER, &commits).await
    }
}

/// Leaves out all that may quote a record, since accounts can read the report without permission to read the topic.
fn describe(table: &Table, common: &TableReport, has_ended: bool) -> Content {
    let status = table.status.get();
    let state = match status.state {
        State::Stopped => TableState::Stopped,
        _ if has_ended => TableState::Ended,
        State::Starting => TableState::Starting,
        State::Running => TableState::Running,
        State::Waiting => TableState::Waiting,
    };
    let report = TableReport {
        state,
        reason: status.reason.as_deref().map(without_quotation),
        location: status.location,
        interval_ms: table.options.interval.as_millis() as i64,
        last_commit_ms: status.last_commit_ms,
        rows: status.rows,
        keys: status.keys,
        bad_records: status.bad_records,
        gaps: status.gaps,
        last_gap: status.last_gap,
        divergences: status.divergences,
        last_divergence: status.last_divergence,
        maintenance_error: status.maintenance_error.as_deref().map(without_quotation),
        ..common.clone()
    };
    (report, status.progress.offsets)
}
