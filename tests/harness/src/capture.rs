// SPDX-License-Identifier: Apache-2.0
//! `odradek capture` as a process, and its status.

use crate::http;
use crate::service::{ServiceApi, ServiceProcess};
use anyhow::{Result, ensure};
use serde_json::Value;
use std::net::{Ipv4Addr, SocketAddr};

/// The address of a capture's `/status`.
#[derive(Clone, Copy, Debug)]
pub struct CaptureApi(pub SocketAddr);

impl CaptureApi {
    /// An array with the status of each table, in the order of the command's topics.
    pub fn tables(&self) -> Result<Value> {
        let mut status = http::get(self.0, "/status")?.json();
        ensure!(status["tables"].is_array(), "no tables in {status}");
        Ok(status["tables"].take())
    }
}

impl ServiceApi for CaptureApi {
    const COMMAND: &str = "capture";

    fn on_loopback(port: u16) -> Self {
        Self((Ipv4Addr::LOCALHOST, port).into())
    }
}

/// A running `odradek capture`.
pub type CaptureProcess = ServiceProcess<CaptureApi>;
