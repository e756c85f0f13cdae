// SPDX-License-Identifier: Apache-2.0
//! The costs and the worked examples of docs/guides/sizing.md, which explains each formula. Pure functions.

use crate::figures::{median, rounded};
use crate::report::Report;

const REPLICAS: f64 = 3.0;
/// The planned use of cores, network and disk throughput. After the loss of one of three zones it is 75 %.
const UTILISATION: f64 = 0.5;
/// The operator enlarges a volume at 80 %.
const VOLUME_UTILISATION: f64 = 0.7;
/// Consumers that lag by this time still read from the page cache.
const CACHED_SECONDS: f64 = 30.0;
const GIBIBYTE: f64 = (1 << 30) as f64;

// The largest broker of the examples. Rates are in bytes a second.
const MAX_CORES: f64 = 16.0;
const MAX_NETWORK_RATE: f64 = 1.25e9;
const MAX_DISK_RATE: f64 = 500e6;
const MAX_VOLUME_BYTES: f64 = 8e12;

/// Seconds of processor time on all brokers together, with three replicas.
struct Costs {
    request: f64,
    batch: f64,
    record: f64,
    written_byte: f64,
    fetch: f64,
    read_byte: f64,
}

fn figure(report: &Report, key: &str) -> Option<f64> {
    median(&report.find(key)?.1.odradek)
}

impl Costs {
    fn of(report: &Report) -> Option<Self> {
        let figure = |key| figure(report, key);
        Some(Self {
            request: figure("small-3")? / 1e6,
            batch: figure("wide-3")? / 1e6,
            // A GB has ten million records of 100 B, or one million of 1 KB.
            record: (figure("records")? - figure("large-1")?).max(0.0) / 9e6,
            written_byte: figure("large-3")? / 1e9,
            fetch: figure("small-1")? / 1e6,
            read_byte: figure("consume")? / 1e9,
        })
    }
}

/// Counts are for a second.
struct Load {
    records: f64,
    record_bytes: f64,
    batches: f64,
    requests: f64,
    groups: f64,
    partitions: f64,
    retention_hours: f64,
}

const EXAMPLES: [(&str, Load); 3] = [
    (
        "a shop",
        Load {
            records: 2e3,
            record_bytes: 1e3,
            batches: 2e3,
            requests: 2e3,
            groups: 3.0,
            partitions: 500.0,
            retention_hours: 168.0,
        },
    ),
    (
        "a company",
        Load {
            records: 3e5,
            record_bytes: 500.0,
            batches: 6e4,
            requests: 3e4,
            groups: 3.0,
            partitions: 1e4,
            retention_hours: 24.0,
        },
    ),
    (
        "10⁹ records a minute",
        Load {
            records: 1e9 / 60.0,
            record_bytes: 500.0,
            batches: 1e6,
            requests: 2e5,
            groups: 2.0,
            partitions: 1e5,
            retention_hours: 5.0,
        },
    ),
];

/// The rows of an example: its load, the needs of the whole cluster, and the size of each broker.
fn size(load: &Load, costs: &Costs) -> Vec<(&'static str, f64)> {
    let bytes = load.records * load.record_bytes;
    let cores = load.requests * costs.request
        + (load.batches - load.requests) * costs.batch
        + load.records * costs.record
        + bytes * costs.written_byte
        + load.groups * (load.batches * costs.fetch + bytes * costs.read_byte);
    let disk = bytes * REPLICAS;
    let network = bytes * REPLICAS.max(REPLICAS - 1.0 + load.groups);
    let stored = disk * load.retention_hours * 3600.0;
    let for_rates = (cores / MAX_CORES).max(network / MAX_NETWORK_RATE).max(disk / MAX_DISK_RATE) / UTILISATION;
    let brokers = (for_rates.max(stored / MAX_VOLUME_BYTES / VOLUME_UTILISATION) / REPLICAS).ceil() * REPLICAS;
    // docs/guides/operating.md, "Size of the cluster".
    let process = GIBIBYTE.max(load.partitions * REPLICAS / brokers * 16_384.0).max(load.partitions * 5_120.0);
    vec![
        ("records a second", load.records),
        ("MB a second", bytes / 1e6),
        ("batches a second", load.batches),
        ("Produce requests a second", load.requests),
        ("groups that read everything", load.groups),
        ("partitions", load.partitions),
        ("retention, hours", load.retention_hours),
        ("cluster: busy cores", cores),
        ("cluster: network, MB/s", network / 1e6),
        ("cluster: disk, MB/s", disk / 1e6),
        ("cluster: stored, TB", stored / 1e12),
        ("**brokers**", brokers),
        ("**cores** of each", (cores / UTILISATION / brokers).ceil()),
        ("**memory** of each, GiB", ((process + disk * CACHED_SECONDS / brokers) / GIBIBYTE).ceil()),
        ("**volume** of each, GB", (stored / VOLUME_UTILISATION / brokers / 1e11).ceil() * 100.0),
    ]
}

/// The table of costs.
pub(super) fn costs(report: &Report) -> Option<String> {
    let (costs, machine) = (Costs::of(report)?, &report.find("small-3")?.0.machine);
    let tls = figure(report, "tls").zip(figure(report, "plaintext")).map(|(tls, plaintext)| (tls - plaintext).max(0.0));
    let rows = [
        ("request", Some(costs.request * 1e6), "µs", "requests with one record, three replicas"),
        ("batch", Some(costs.batch * 1e6), "µs", "requests with 150 partitions, three replicas"),
        ("record", Some(costs.record * 1e9), "ns", "batches of small records, minus those of large ones"),
        ("write", Some(costs.written_byte * 1e9), "s/GB", "large batches, three replicas"),
        ("fetch", Some(costs.fetch * 1e6), "µs", "assumed: as much as a small Produce request on one broker"),
        ("read", Some(costs.read_byte * 1e9), "s/GB", "a consumer that reads from the page cache"),
        ("TLS", tls, "s/GB", "a producer with TLS, minus one without"),
    ];
    let rows = rows.into_iter().filter_map(|(name, value, unit, source)| {
        Some(format!("\n| {name} | {} {unit} | {source} |", rounded(value?)))
    });
    Some(format!(
        "| cost | CPU of all brokers | from |\n|--|--|--|{}\n\nMeasured on {} with {}.",
        rows.collect::<String>(),
        machine.date,
        machine.processor
    ))
}

/// The table of examples.
pub(super) fn examples(report: &Report) -> Option<String> {
    let costs = Costs::of(report)?;
    let columns = EXAMPLES.map(|(_, load)| size(&load, &costs));
    let mut lines = vec![
        format!(
            "Without TLS, for brokers with at most {MAX_CORES} cores, {} Gbit/s, and a volume of {} TB that writes {} MB/s:\n",
            MAX_NETWORK_RATE * 8.0 / 1e9,
            MAX_VOLUME_BYTES / 1e12,
            MAX_DISK_RATE / 1e6
        ),
        format!("| | {} |\n|--|--:|--:|--:|", EXAMPLES.map(|(name, _)| name).join(" | ")),
    ];
    for (row, (name, _)) in columns[0].iter().enumerate() {
        lines.push(format!("| {name} | {} |", columns.each_ref().map(|column| rounded(column[row].1)).join(" | ")));
    }
    Some(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcest_resource_decides_the_number_of_brokers() {
        let costs =
            Costs { request: 1e-4, batch: 1e-5, record: 1e-6, written_byte: 4e-9, fetch: 1e-5, read_byte: 2e-9 };
        let results = |load: &Load| size(load, &costs)[7..].iter().map(|row| rounded(row.1)).collect::<Vec<_>>();
        let load = &EXAMPLES[1].1;
        // Cores: 3 + 0.3 + 0.3 + 0.6 + 3 × (0.6 + 0.3). The records fill seven volumes to 70 %.
        assert_eq!(results(load), ["6.9", "750", "450", "38.9", "9", "2", "3", "6,200"]);
        assert_eq!(results(&Load { retention_hours: 1.0, ..*load })[4], "3");
        assert_eq!(results(&Load { groups: 50.0, ..*load })[4], "15", "7.8 GB/s need 13 network links");
    }
}
