// SPDX-License-Identifier: Apache-2.0
//! The series of the process, from Linux's `/proc`. A series is left out if its file cannot be read.
use super::text::Exposition;

/// The unit of times in `/proc` (`USER_HZ`), which is the same on all of Linux's architectures but Alpha.
const TICKS_PER_SECOND: f64 = 100.0;

pub(super) fn write(text: &mut Exposition) {
    let [stat, status, io, limits, system] = ["self/stat", "self/status", "self/io", "self/limits", "stat"].map(read);
    let seconds = |field| stat_field(&stat, field).map(|ticks| ticks / TICKS_PER_SECOND);
    if let Some((user, system)) = seconds(14).zip(seconds(15)) {
        text.counter("process_cpu_seconds_total", "Processor time").value(format_args!("{:.2}", user + system));
    }
    let started = number_after(&system, "btime").zip(seconds(22)).map(|(boot, since_boot)| boot + since_boot);
    let resident = number_after(&status, "VmRSS:").map(|kibibytes| kibibytes * 1024.0);
    let (read_bytes, write_bytes) = (number_after(&io, "read_bytes:"), number_after(&io, "write_bytes:"));
    let gauges = [
        ("process_start_time_seconds", "Start of the process, in seconds since 1970", started),
        ("process_resident_memory_bytes", "Resident memory", resident),
        ("process_open_fds", "Open files and sockets", open_files().map(|count| count as f64)),
        ("process_max_fds", "Limit of open files and sockets", number_after(&limits, "Max open files")),
        ("kafka_server_kafkaserver_linux_disk_read_bytes", "Bytes read from disks", read_bytes),
        ("kafka_server_kafkaserver_linux_disk_write_bytes", "Bytes written to disks", write_bytes),
    ];
    for (name, help, value) in gauges {
        if let Some(value) = value {
            text.gauge(name, help).value(value);
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "reads from procfs, not from a disk")]
fn read(path: &str) -> String {
    std::fs::read_to_string(format!("/proc/{path}")).unwrap_or_default()
}

/// Since Linux 6.2 this is the size of the folder. Listing 20,000 entries takes 10 ms.
fn open_files() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    match std::fs::metadata(FOLDER).ok()?.len() {
        0 => Some(std::fs::read_dir(FOLDER).ok()?.count() as u64),
        count => Some(count),
    }
}

/// A field of `/proc/self/stat`, numbered as in proc(5). The second one is the program's name, which may have spaces.
fn stat_field(stat: &str, number: usize) -> Option<f64> {
    stat.rsplit_once(')')?.1.split_ascii_whitespace().nth(number - 3)?.parse().ok()
}

/// The first number in the line that starts with `key`.
fn number_after(text: &str, key: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_found_by_position_and_by_key() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 900 0 0 0 250 50 0 0 20 0 9 0 12345 1000";
        assert_eq!(
            [14, 15, 22, 99].map(|field| stat_field(stat, field)),
            [Some(250.0), Some(50.0), Some(12345.0), None]
        );
        let io = "cancelled_write_bytes: 1\nwrite_bytes: 4096\nMax open files   unlimited";
        assert_eq!((number_after(io, "write_bytes:"), number_after(io, "Max open files")), (Some(4096.0), None));
    }
}
