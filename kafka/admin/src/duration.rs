// SPDX-License-Identifier: Apache-2.0
//! Durations as text.

/// Milliseconds in at most two units: `250 ms`, `42 s`, `3 min 5 s`, `7 d`.
pub fn format_duration(milliseconds: i64) -> String {
    let seconds = milliseconds / 1000;
    let two = |large: i64, large_unit: &str, small: i64, small_unit: &str| match small {
        0 => format!("{large} {large_unit}"),
        _ => format!("{large} {large_unit} {small} {small_unit}"),
    };
    match milliseconds {
        ..=0 => "0 s".to_owned(),
        1..1000 => format!("{milliseconds} ms"),
        1000..60_000 => format!("{seconds} s"),
        60_000..3_600_000 => two(seconds / 60, "min", seconds % 60, "s"),
        3_600_000..86_400_000 => two(seconds / 3600, "h", seconds / 60 % 60, "min"),
        _ => two(seconds / 86_400, "d", seconds / 3600 % 24, "h"),
    }
}
