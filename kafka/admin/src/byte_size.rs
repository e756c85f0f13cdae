// SPDX-License-Identifier: Apache-2.0
//! Sizes as the command line and the console show them.

/// A number of bytes in the largest unit that it fills: `1.5 KiB`, `12 MiB`.
pub fn format_bytes(bytes: i64) -> String {
    let (mut amount, mut unit) = (bytes as f64, "B");
    for larger in ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"] {
        if amount < 1024.0 {
            break;
        }
        (amount, unit) = (amount / 1024.0, larger);
    }
    if amount < 10.0 && unit != "B" { format!("{amount:.1} {unit}") } else { format!("{amount:.0} {unit}") }
}
