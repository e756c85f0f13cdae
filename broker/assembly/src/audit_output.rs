// SPDX-License-Identifier: Apache-2.0
//! The outputs of the audit log: the standard output of a broker's own process, or the log of a process with other tasks.
use std::io;
use std::sync::Arc;

use odradek_server::audit::{AuditLevel, AuditOptions, AuditOutput};

use crate::config::Config;

/// The options for a broker with this configuration.
pub(crate) fn options(config: &Config, summary_bytes: usize) -> AuditOptions {
    let default = if config.settings.authorizer().is_some() { AuditLevel::All } else { AuditLevel::Changes };
    let output: Arc<dyn AuditOutput> =
        if config.audit.uses_log { Arc::new(LogOutput) } else { Arc::new(StandardOutput) };
    AuditOptions { level: config.audit.level.unwrap_or(default), output, has_topic: config.audit.topic, summary_bytes }
}

#[derive(Debug)]
struct StandardOutput;

impl AuditOutput for StandardOutput {
    /// Bypasses the standard library, which buffers, and which takes a closed descriptor for a successful write.
    fn write(&self, lines: &[u8]) -> io::Result<usize> {
        Ok(rustix::io::retry_on_intr(|| rustix::io::write(io::stdout(), lines))?)
    }
}

#[derive(Debug)]
struct LogOutput;

impl AuditOutput for LogOutput {
    fn write(&self, lines: &[u8]) -> io::Result<usize> {
        for line in String::from_utf8_lossy(lines).lines() {
            tracing::info!("{line}");
        }
        Ok(lines.len())
    }
}
