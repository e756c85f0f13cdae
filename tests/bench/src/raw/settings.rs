// SPDX-License-Identifier: Apache-2.0
//! Changes a setting of running brokers.

use super::messages::start_request;
use super::topic::call;
use anyhow::{Result, ensure};
use odradek_harness::codec::FrameReader;
use std::net::SocketAddr;

/// Sets a dynamic setting for all brokers (IncrementalAlterConfigsRequest.json, version 0).
pub(crate) fn set_for_all_brokers(broker: SocketAddr, name: &str, value: &str) -> Result<()> {
    const BROKER_RESOURCE: i8 = 4;
    const SET: i8 = 0;
    let request = start_request(44, 0).int32(1).int8(BROKER_RESOURCE).string("");
    let response = call(broker, request.int32(1).string(name).int8(SET).string(value).boolean(false), 0)?;
    let mut response = FrameReader(&response);
    let (_throttle_time, _count, error) = (response.int32()?, response.int32()?, response.int16()?);
    ensure!(error == 0, "setting {name} failed with error {error}: {}", response.string()?);
    Ok(())
}
