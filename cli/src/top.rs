// SPDX-License-Identifier: Apache-2.0
//! `odradek top`: shows the busiest partitions, topics and brokers, and refreshes them on a terminal.
use std::convert::Infallible;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use odradek_admin::overview::{ClusterTraffic, Survey, Throughput, TrafficOrder, grouped_digits};
use odradek_assembly::signals::StopSignals;
use odradek_client::Client;

use crate::connection::ClusterOptions;
use crate::duration::parse_timeout;
use crate::output::{self, Output, or_dash};
use crate::status::terminal::{self, Frame};

/// Rows of a table if neither `--limit` nor the height of a terminal decides.
const DEFAULT_ROWS: usize = 20;

const EXAMPLES: &str = "\
Examples:
  odradek top
  odradek top partitions --sort out --limit 5
  odradek top brokers --once --output json

Rates are the traffic of clients in the last five seconds. LOAD also counts replication, is
averaged over five minutes, and is a multiple of the mean of all brokers. Apache Kafka does
not report these figures.";

/// Show the busiest partitions, topics and brokers.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Show only this table; by default all three.
    #[arg(value_enum)]
    table: Option<Table>,
    /// Sort by written bytes, by read bytes, or by the number of writes and reads.
    #[arg(long, value_enum, default_value_t = Sort::In)]
    sort: Sort,
    /// Maximum number of rows in each table; by default 20, or as many as fit while the output refreshes.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: Option<u16>,
    /// Time between two refreshes.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_timeout)]
    interval: Duration,
    /// Print once and exit. This is the default for JSON, and if the output is not a terminal.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    cluster: ClusterOptions,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Text)]
    output: Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Table {
    Partitions,
    Topics,
    Brokers,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Sort {
    In,
    Out,
    Requests,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut client = arguments.cluster.connect().await?;
    if arguments.once || arguments.output == Output::Json || terminal::size().is_none() {
        let traffic = read(&mut client, &arguments, DEFAULT_ROWS).await?;
        match arguments.output {
            Output::Text => output::print(&text(&traffic, arguments.table))?,
            Output::Json => output::print_json(&json(&traffic, arguments.table)?)?,
        }
        return Ok(ExitCode::SUCCESS);
    }
    let mut stop = StopSignals::listen()?;
    tokio::select! {
        // The terminal has written `^C` below the text.
        _ = stop.requested() => output::print("\n")?,
        failed = Box::pin(refresh(&mut client, &arguments)) => match failed? {},
    }
    Ok(ExitCode::SUCCESS)
}

/// Redraws the tables until the output fails. While the cluster is unreachable, the error replaces the figures.
async fn refresh(client: &mut Client, arguments: &Arguments) -> anyhow::Result<Infallible> {
    let mut frame = Frame::default();
    loop {
        let height = terminal::size().map_or(DEFAULT_ROWS, |size| size.rows);
        let tables = if arguments.table.is_some() { 1 } else { 3 };
        // Each table also needs a header and an empty line. Two lines are left for notes.
        let rows = (height.saturating_sub(2) / tables).saturating_sub(2).max(1);
        let shown = match read(client, arguments, rows).await {
            Ok(traffic) => text(&traffic, arguments.table),
            Err(error) => output::escaped(&format!("Retrying, since the traffic cannot be read: {error}")),
        };
        output::print(&frame.replace(&shown, height))?;
        tokio::time::sleep(arguments.interval).await;
    }
}

async fn read(client: &mut Client, arguments: &Arguments, default_rows: usize) -> anyhow::Result<ClusterTraffic> {
    let order = match arguments.sort {
        Sort::In => TrafficOrder::In,
        Sort::Out => TrafficOrder::Out,
        Sort::Requests => TrafficOrder::Requests,
    };
    let limit = arguments.limit.map_or(default_rows, usize::from);
    let listed = if arguments.table == Some(Table::Brokers) { 0 } else { limit };
    let mut traffic = Survey::new(client).traffic(order, listed).await?;
    let has_figures = traffic.brokers.iter().any(|broker| broker.rates.is_some());
    anyhow::ensure!(has_figures, "no broker has reported its traffic. {}", traffic.missing.join(" "));
    // Brokers without a report come first, since they could be the busiest.
    traffic.brokers.sort_by_key(|broker| broker.rates.map(|rates| rates.sort_key(order)));
    if traffic.brokers.len() > limit && matches!(arguments.table, None | Some(Table::Brokers)) {
        traffic
            .missing
            .push(format!("The list shows {limit} of {} brokers; --limit shows more.", traffic.brokers.len()));
        traffic.brokers.truncate(limit);
    }
    Ok(traffic)
}

/// Leaves out the tables that were not requested, since an empty list would mean that there is no traffic.
fn json(traffic: &ClusterTraffic, only: Option<Table>) -> serde_json::Result<serde_json::Value> {
    let mut value = serde_json::to_value(traffic)?;
    if let Some((fields, only)) = value.as_object_mut().zip(only.as_ref().and_then(Table::to_possible_value)) {
        fields.retain(|name, _| name == "missing" || name == only.get_name());
    }
    Ok(value)
}

/// The notes come first, because a low terminal cuts off the end.
fn text(traffic: &ClusterTraffic, only: Option<Table>) -> String {
    let notes: String = traffic.missing.iter().map(|note| output::escaped(note) + "\n").collect();
    if traffic.brokers.iter().all(|broker| broker.rates.is_none()) && traffic.partitions.is_empty() {
        return notes;
    }
    let tables = only.map_or_else(|| vec![Table::Brokers, Table::Topics, Table::Partitions], |only| vec![only]);
    let tables: Vec<String> = tables.into_iter().map(|table| table_text(traffic, table)).collect();
    let separator = if notes.is_empty() { "" } else { "\n" };
    notes + separator + &tables.join("\n")
}

fn table_text(traffic: &ClusterTraffic, table: Table) -> String {
    match table {
        Table::Brokers => {
            let rows = traffic.brokers.iter().map(|row| {
                let [bytes_in, bytes_out, writes, reads] = rate_cells(row.rates);
                let load = or_dash(row.load.map(|load| format!("{load:.2}x")));
                [row.id.to_string(), load, bytes_in, bytes_out, writes, reads]
            });
            output::table(["BROKER", "LOAD", "IN/S", "OUT/S", "WRITES/S", "READS/S"], rows)
        }
        Table::Topics => {
            let rows = traffic.topics.iter().map(|row| {
                let [bytes_in, bytes_out, writes, reads] = rate_cells(Some(row.rates));
                [row.topic.clone(), bytes_in, bytes_out, writes, reads]
            });
            output::table(["TOPIC", "IN/S", "OUT/S", "WRITES/S", "READS/S"], rows)
        }
        Table::Partitions => {
            let rows = traffic.partitions.iter().map(|row| {
                let [bytes_in, bytes_out, writes, reads] = rate_cells(Some(row.rates));
                [format!("{}-{}", row.topic, row.partition), or_dash(row.leader), bytes_in, bytes_out, writes, reads]
            });
            output::table(["PARTITION", "LEADER", "IN/S", "OUT/S", "WRITES/S", "READS/S"], rows)
        }
    }
}

fn rate_cells(rates: Option<Throughput>) -> [String; 4] {
    let Some(Throughput { bytes_in, bytes_out, writes, reads }) = rates else { return ["-"; 4].map(str::to_owned) };
    [output::size(bytes_in), output::size(bytes_out), grouped_digits(writes), grouped_digits(reads)]
}

#[cfg(test)]
mod tests {
    use odradek_admin::overview::{BrokerTraffic, TopicTraffic};

    use super::*;

    #[test]
    fn missing_figures_are_not_shown_as_zero_and_names_cannot_control_the_terminal() {
        let mut traffic = ClusterTraffic {
            brokers: vec![BrokerTraffic::default()],
            missing: vec!["Broker 0 does not respond.".to_owned()],
            ..ClusterTraffic::default()
        };
        assert_eq!(text(&traffic, None), "Broker 0 does not respond.\n");
        let rates = Throughput { bytes_in: 1536, bytes_out: 0, writes: 1200, reads: 0 };
        traffic.brokers.push(BrokerTraffic { id: 1, load: None, rates: Some(rates) });
        traffic.topics.push(TopicTraffic { topic: "a\u{1b}".to_owned(), rates });
        let expected = "Broker 0 does not respond.

BROKER  LOAD  IN/S     OUT/S  WRITES/S  READS/S
0       -     -        -      -         -
1       -     1.5 KiB  0 B    1,200     0
";
        assert_eq!(text(&traffic, Some(Table::Brokers)), expected);
        assert!(text(&traffic, None).contains(r"a\u{1b}"));
        let value = json(&traffic, Some(Table::Topics)).unwrap();
        assert!(value["brokers"].is_null() && value["topics"].is_array() && value["missing"].is_array(), "{value}");
    }
}
