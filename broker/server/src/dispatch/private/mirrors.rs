// SPDX-License-Identifier: Apache-2.0
//! Handles the requests between a mirror's planner and the other brokers. A broker without mirrors gives empty responses.
use odradek_net::{CloseReason, StartedRequest};
use odradek_wire::private::{
    CopyOffsetsRequest, DescribeMirrorRequest, DescribeMirrorResponse, MirrorProgressRequest, MirrorProgressResponse,
};

use super::PrivateRequest;
use super::controller_requests::respond_later;
use crate::broker::Broker;

pub(super) fn report_progress(broker: &Broker, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let (header, mirrors) = (request.header, broker.mirrors.clone());
    let request: MirrorProgressRequest = request.body()?;
    Ok(respond_later(header, async move {
        let Some(mirrors) = mirrors else { return MirrorProgressResponse::default() };
        mirrors.answer_progress(&request).await
    }))
}

pub(super) fn describe(broker: &Broker, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let (header, mirrors) = (request.header, broker.mirrors.clone());
    let request: DescribeMirrorRequest = request.body()?;
    Ok(respond_later(header, async move {
        let Some(mirrors) = mirrors else { return DescribeMirrorResponse::default() };
        mirrors.answer_description(&request).await
    }))
}

pub(super) fn copy_offsets(broker: &Broker, request: PrivateRequest<'_>) -> Result<StartedRequest, CloseReason> {
    let (header, copier) = (request.header, broker.offset_copier());
    let request: CopyOffsetsRequest = request.body()?;
    Ok(respond_later(header, async move { copier.answer(request).await }))
}
