// SPDX-License-Identifier: Apache-2.0
//! An output for the audit log that a test can read and block.
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use odradek_server::audit::{AuditLevel, AuditOptions, AuditOutput};
use serde_json::Value;

#[derive(Debug, Default)]
pub(crate) struct AuditLines {
    bytes: Mutex<Vec<u8>>,
    /// Whether writes fail.
    pub(crate) is_blocked: AtomicBool,
}

impl AuditLines {
    /// The options of a log with all events and this output.
    pub(crate) fn options(self: &Arc<Self>) -> AuditOptions {
        AuditOptions { level: AuditLevel::All, output: Arc::clone(self) as _, has_topic: false, summary_bytes: 4 << 20 }
    }

    /// The events that were written since the last call.
    pub(crate) fn take(&self) -> Vec<Value> {
        let text = String::from_utf8(std::mem::take(&mut *self.bytes.lock().unwrap())).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))).collect()
    }
}

impl AuditOutput for AuditLines {
    fn write(&self, lines: &[u8]) -> io::Result<usize> {
        if self.is_blocked.load(Ordering::SeqCst) {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.bytes.lock().unwrap().extend_from_slice(lines);
        Ok(lines.len())
    }
}
