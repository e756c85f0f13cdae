// SPDX-License-Identifier: Apache-2.0
//! The series of the broker itself: its state, the metadata quorum, memory and disk, transactions, compaction.
use std::time::Duration;

use odradek_peers::controller::ControllerStatus;
use odradek_platform::health::Phase;
use odradek_replication_tasks::metrics::{LogCleanerMetrics, ReplicaMetrics};
use odradek_replication_tasks::{RepairState, ReplicaTask};

use super::measurements::Measurements;
use super::text::Exposition;
use super::{Collector, MetricSources};

pub(super) fn write(
    text: &mut Exposition,
    collector: &Collector,
    controller: &ControllerStatus,
    measurements: &Measurements,
) {
    let sources = &collector.sources;
    text.gauge("odradek_build_info", "The version of the broker").series(&[("version", collector.version)], 1);
    let help = "1 starting, 3 running, 6 handing over its partitions, 7 stopping";
    text.gauge("kafka_server_kafkaserver_brokerstate", help).value(broker_state(sources));
    write_quorum(text, sources, controller);
    write_memory(text, collector);
    write_storage(text, measurements);
    write_set_aside(text, sources);
    write_idle_costs(text, sources);
    write_replicas(text, &sources.metrics.replicas);
    write_transactions(text, sources);
    write_log_cleaner(text, &sources.metrics.replicas.log_cleaner);
    write_repairs(text, sources);
}

/// The numbers of Kafka's `BrokerState`.
fn broker_state(sources: &MetricSources) -> u8 {
    let image = sources.replicas.image();
    let is_handing_over =
        image.brokers().count() > 1 && image.broker(sources.replicas.id).is_some_and(|own| !own.fenced);
    match sources.health.phase() {
        Phase::Starting => 1,
        Phase::Serving => 3,
        Phase::Stopping if is_handing_over => 6,
        Phase::Stopping => 7,
    }
}

fn write_quorum(text: &mut Exposition, sources: &MetricSources, status: &ControllerStatus) {
    text.gauge("kafka_controller_kafkacontroller_activecontrollercount", "1 on the active controller")
        .value(u8::from(status.is_controller));
    let help = "Elections of a leader that may lack committed records";
    text.counter("kafka_controller_controllerstats_uncleanleaderelections_total", help)
        .value(sources.metrics.unclean_elections.get());
    text.gauge("odradek_controller_epoch", "Highest known controller epoch").value(status.epoch);
    let help = "Time since this broker last observed the controller Lease; -1 if it never did";
    text.gauge("odradek_lease_age_seconds", help)
        .value(status.lease_answered_at.map_or(-1.0, |at| at.elapsed().as_secs_f64()));
    text.gauge("odradek_lease_lost", "1 if the controller Lease is lost: missing, replaced or rolled back")
        .value(u8::from(status.lease_is_lost));
    text.gauge("kafka_server_raftmetrics_current_leader", "The id of the controller; -1 if unknown")
        .value(status.controller.map_or(-1, |controller| controller.0));
    text.gauge("kafka_server_raftmetrics_current_epoch", "Highest known controller epoch").value(status.epoch);
    let state = if status.is_controller {
        "leader"
    } else if !status.in_contact {
        "unattached"
    } else if status.voters.contains(&sources.replicas.id) {
        "follower"
    } else {
        "observer"
    };
    text.gauge("kafka_server_raftmetrics_current_state", "The role in the metadata quorum")
        .series(&[("current_state", state)], 1);
    text.gauge("kafka_server_raftmetrics_high_watermark", "End offset of the committed metadata")
        .value(status.commit_end);
    text.gauge("kafka_server_raftmetrics_log_end_offset", "End offset of the metadata log").value(status.log_end);
}

fn write_memory(text: &mut Exposition, collector: &Collector) {
    let (requests, reads) = (&collector.requests, &collector.sources.reads);
    text.gauge("odradek_request_budget_bytes", "Memory budget for requests").value(requests.total());
    text.gauge("odradek_request_budget_used_bytes", "Memory used by requests").value(requests.used());
    text.gauge("odradek_read_budget_bytes", "Memory budget for reads and their responses").value(reads.total());
    text.gauge("odradek_read_budget_used_bytes", "Memory used by reads and their responses").value(reads.used());
    let counts = collector.sources.fetch_sessions.counts();
    text.gauge("kafka_server_fetchsessioncache_numincrementalfetchsessions", "Fetch sessions").value(counts.sessions);
    text.gauge("kafka_server_fetchsessioncache_numincrementalfetchpartitionscached", "Partitions in fetch sessions")
        .value(counts.partitions);
}

fn write_storage(text: &mut Exposition, measurements: &Measurements) {
    if let Some(volume) = &measurements.volume {
        text.gauge("odradek_volume_size_bytes", "Size of the data folder's volume").value(volume.total_bytes);
        text.gauge("odradek_volume_available_bytes", "Bytes that can still be written to it").value(volume.free_bytes);
        if let Some(inodes) = volume.inodes {
            text.gauge("odradek_volume_inodes", "Files and directories that the volume can hold").value(inodes.total);
            text.gauge("odradek_volume_available_inodes", "Files and directories that can still be created")
                .value(inodes.free);
        }
    }
    text.gauge("kafka_log_logmanager_offlinelogdirectorycount", "1 if the size of the volume cannot be read")
        .value(u8::from(measurements.has_volume_failed));
    text.gauge("odradek_reassignment_remaining_bytes", "Bytes that new replicas have yet to copy from this broker")
        .value(measurements.reassignment_remaining_bytes);
}

fn write_set_aside(text: &mut Exposition, sources: &MetricSources) {
    let directories = sources.replicas.folder.set_aside();
    text.gauge("odradek_set_aside_directories", "Directories that the broker keeps without using them")
        .value(directories.len());
    text.gauge("odradek_set_aside_bytes", "Size of the directories that are set aside")
        .value(directories.iter().map(|directory| directory.bytes).sum::<u64>());
}

fn write_idle_costs(text: &mut Exposition, sources: &MetricSources) {
    let files = sources.replicas.folder.cache().file_counts();
    text.gauge("odradek_file_cache_files", "Open files of active segments").value(files.open);
    text.gauge("odradek_file_cache_max_files", "Limit of the open files of active segments").value(files.capacity);
    text.counter("odradek_file_cache_evictions_total", "Files that were closed to open another one")
        .value(files.evictions);
    text.counter("odradek_postponed_rolls_total", "Batches that started no segment because of too many small ones")
        .value(sources.replicas.folder.small_segments().postponed_rolls());
    text.counter("odradek_replica_visits_total", "Visits of replicas by periodic tasks")
        .value(sources.replicas.periodic_visits());
}

fn write_replicas(text: &mut Exposition, metrics: &ReplicaMetrics) {
    let second = Duration::from_secs(1);
    text.histogram("odradek_append_seconds", "Time of a write to a log").histogram(
        &[],
        &metrics.appends.counts(),
        second,
    );
    text.histogram("odradek_fsync_seconds", "Time of an fsync of a log").histogram(
        &[],
        &metrics.fsyncs.counts(),
        second,
    );
    text.counter("kafka_server_replicamanager_isrshrinks_total", "Changes that removed replicas from an ISR")
        .value(metrics.isr_shrinks.get());
    text.counter("kafka_server_replicamanager_isrexpands_total", "Changes that added replicas to an ISR")
        .value(metrics.isr_expands.get());
    let hand_overs = &metrics.hand_overs;
    let mut outcomes =
        text.counter("odradek_hand_overs_total", "Planned changes of leader away from this broker, by outcome");
    for (outcome, count) in
        [("done", &hand_overs.done), ("forced", &hand_overs.forced), ("cancelled", &hand_overs.cancelled)]
    {
        outcomes.series(&[("outcome", outcome)], count.get());
    }
    let help = "Time for which a leader appended nothing because of a hand-over";
    text.histogram("odradek_hand_over_pause_seconds", help).histogram(&[], &hand_overs.pauses.counts(), second);
    let help =
        "Partitions that got a leader after all their replicas had lost power, by the replicas that were present";
    let mut recovered = text.counter("odradek_recovered_partitions_total", help);
    for ((topic, had_all_replicas), count) in metrics.recovered_partitions() {
        recovered.series(&[("topic", &topic), ("replicas", if had_all_replicas { "all" } else { "some" })], count);
    }
}

fn write_transactions(text: &mut Exposition, sources: &MetricSources) {
    let metrics = &sources.metrics.transactions;
    let name = "kafka_server_addpartitionstotxnmanager_verificationtimems";
    text.histogram(name, "Time until a transaction coordinator has answered a partition, in milliseconds").histogram(
        &[],
        &metrics.check_time.counts(),
        Duration::from_millis(1),
    );
    // A gauge, since the name of a counter would have to end with `_total`.
    let name = "kafka_server_addpartitionstotxnmanager_verificationfailurerate_count";
    text.gauge(name, "Requests of producers that their transaction coordinator has refused")
        .value(metrics.check_failures.get());
    let name = "kafka_coordinator_transaction_transactionmarkerchannelmanager_unknowndestinationqueuesize";
    text.gauge(name, "Transaction markers that wait for a partition's leader or for a retry")
        .value(metrics.waiting_markers.get());
    let (max, average) = sources.transactions.coordinators.load_times_ms();
    let name = "kafka_server_transaction_coordinator_metrics_partition_load_time_max";
    text.gauge(name, "Longest time to read a partition of __transaction_state, in milliseconds").value(max);
    let name = "kafka_server_transaction_coordinator_metrics_partition_load_time_avg";
    text.gauge(name, "Average time to read a partition of __transaction_state, in milliseconds").value(average);
}

fn write_repairs(text: &mut Exposition, sources: &MetricSources) {
    let (metrics, damaged) = (&sources.metrics.replicas.repair, sources.replica_manager.damaged_replicas());
    let mut family =
        text.gauge("odradek_damaged_replicas", "Replicas with a damaged log, by the state of their repair");
    for state in RepairState::ALL {
        family.series(&[("state", state.name())], damaged.iter().filter(|replica| replica.state == state).count());
    }
    let stalls = sources.replica_manager.stalls();
    let mut family = text.gauge("odradek_stalled_tasks", "Background tasks of replicas that make no progress");
    for task in ReplicaTask::ALL {
        family.series(&[("task", task.name())], stalls.iter().filter(|stall| stall.task == task).count());
    }
    text.counter("odradek_replica_repairs_total", "Damaged replicas that have become intact again")
        .value(metrics.repairs.get());
    text.counter(
        "odradek_replica_repaired_bytes_total",
        "Bytes of damaged batches that were copied from other replicas",
    )
    .value(metrics.repaired_bytes.get());
    text.counter("odradek_scrubber_rounds_total", "Complete rounds of the scrubber over all logs")
        .value(metrics.scrubber_rounds.get());
    text.counter("odradek_scrubber_verified_bytes_total", "Bytes that the scrubber has verified")
        .value(metrics.scrubber_bytes.get());
}

fn write_log_cleaner(text: &mut Exposition, metrics: &LogCleanerMetrics) {
    text.gauge("kafka_log_logcleanermanager_max_dirty_percent", "Dirty part of the dirtiest compacted log, in percent")
        .value(metrics.max_dirty_percent.get());
    let help = "Logs whose compaction has failed; it is tried again after ten minutes";
    text.gauge("kafka_log_logcleanermanager_uncleanable_partitions_count", help)
        .value(metrics.uncleanable_partitions.get());
    let help = "Logs that keep expired tombstones or transaction markers until all replicas are in sync";
    text.gauge("odradek_log_cleaner_held_partitions", help).value(metrics.held_partitions.get());
    text.gauge("odradek_log_cleaner_last_run_timestamp_seconds", "When the log cleaner last looked for dirty logs")
        .value(metrics.last_run.get());
    text.gauge("odradek_log_cleaner_last_pass_seconds", "Duration of the last compaction of a log")
        .value(metrics.last_pass_seconds.get());
    text.counter("odradek_log_cleaner_passes_total", "Compactions of a log").value(metrics.passes.get());
    text.counter("odradek_log_cleaner_failures_total", "Failed compactions of a log").value(metrics.failures.get());
    text.counter("odradek_log_cleaner_read_bytes_total", "Bytes that compaction has read")
        .value(metrics.read_bytes.get());
    text.counter("odradek_log_cleaner_written_bytes_total", "Bytes that compaction has written")
        .value(metrics.written_bytes.get());
}
