// SPDX-License-Identifier: Apache-2.0
//! `odradek group` with responses that `odradek dev` does not give: other types of groups, and missing APIs.
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use odradek_wire::messages::{
    ApiVersion, ApiVersionsResponse, ConsumerGroupDescribeResponse, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeGroupsResponse, DescribedConsumerGroup, DescribedGroup, DescribedStreamsGroup, FindCoordinatorResponse,
    ListGroupsResponse, ListedGroup, MetadataResponse, MetadataResponseBroker, OffsetFetchResponse,
    OffsetFetchResponseGroup, StreamsGroupDescribeResponse,
};
use odradek_wire::{AnyRequest, AnyResponse, ApiKey, Decoder, Encoder, ErrorCode, RequestHeader, ResponseHeader, Text};
use serde_json::{Value, json};

use crate::assert_has;
use crate::process::run;

#[derive(Clone, Copy)]
struct FakeBroker {
    /// Their names and types.
    groups: &'static [(&'static str, &'static str)],
    /// The error of ConsumerGroupDescribe and StreamsGroupDescribe for other types of groups; `None` without these APIs.
    refusal: Option<ErrorCode>,
}

impl FakeBroker {
    /// Runs `odradek group`, and returns its output.
    fn run(self, arguments: &[&str]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || listener.incoming().for_each(|stream| drop(self.serve(stream.unwrap()))));
        let output = run(&[&["group", "--bootstrap-server", &address], arguments].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn serve(self, mut stream: TcpStream) -> anyhow::Result<()> {
        loop {
            let mut size = [0; 4];
            stream.read_exact(&mut size)?;
            let mut frame = vec![0; u32::from_be_bytes(size) as usize];
            stream.read_exact(&mut frame)?;
            let (mut decoder, mut encoder) = (Decoder::new(frame.into()), Encoder::framed());
            let RequestHeader { key, version, correlation_id, .. } = RequestHeader::decode(&mut decoder)?;
            let request = AnyRequest::decode(&mut decoder, key, version)?;
            ResponseHeader { correlation_id }.encode(&mut encoder, key, version);
            self.respond(request, stream.local_addr()?.port().into()).encode(&mut encoder, version)?;
            stream.write_all(&encoder.finish()?.concat())?;
        }
    }

    fn respond(self, request: AnyRequest, port: i32) -> AnyResponse {
        match request {
            AnyRequest::ApiVersions(_) => {
                let optional = [ApiKey::ConsumerGroupDescribe, ApiKey::StreamsGroupDescribe];
                let keys = ApiKey::ALL
                    .iter()
                    .filter(|key| **key != ApiKey::ShareGroupDescribe)
                    .filter(|key| self.refusal.is_some() || !optional.contains(key));
                let versions =
                    |key: &ApiKey| ApiVersion { api_key: key.code(), min_version: 0, max_version: key.max_version() };
                ApiVersionsResponse { api_keys: keys.map(versions).collect(), ..Default::default() }.into()
            }
            AnyRequest::Metadata(_) => {
                let broker = MetadataResponseBroker { host: "127.0.0.1".into(), port, ..Default::default() };
                MetadataResponse { brokers: vec![broker], ..Default::default() }.into()
            }
            AnyRequest::FindCoordinator(_) => FindCoordinatorResponse::default().into(),
            AnyRequest::ListGroups(_) => {
                let groups = self.groups.iter().map(|&(name, kind)| ListedGroup {
                    group_id: name.into(),
                    group_state: "Stable".into(),
                    group_type: kind.into(),
                    ..Default::default()
                });
                ListGroupsResponse { groups: groups.collect(), ..Default::default() }.into()
            }
            AnyRequest::OffsetFetch(request) => {
                let group = |group_id| OffsetFetchResponseGroup { group_id, ..Default::default() };
                let groups = request.groups.into_iter().map(|one| group(one.group_id)).collect();
                OffsetFetchResponse { groups, ..Default::default() }.into()
            }
            AnyRequest::DescribeGroups(request) => {
                let groups = request.groups.into_iter().map(|group_id| {
                    let group_state = if group_id == "old" { "Empty" } else { "Dead" }.into();
                    DescribedGroup { group_id, group_state, ..Default::default() }
                });
                DescribeGroupsResponse { groups: groups.collect(), ..Default::default() }.into()
            }
            AnyRequest::ConsumerGroupDescribe(request) => {
                let groups = request.group_ids.into_iter().map(|name| self.consumer_group(name)).collect();
                ConsumerGroupDescribeResponse { groups, ..Default::default() }.into()
            }
            AnyRequest::StreamsGroupDescribe(_) => {
                let group = DescribedStreamsGroup { error_code: self.refusal.unwrap().code(), ..Default::default() };
                StreamsGroupDescribeResponse { groups: vec![group], ..Default::default() }.into()
            }
            AnyRequest::DescribeConfigs(_) => {
                let error_code = ErrorCode::GroupAuthorizationFailed.code();
                let results = vec![DescribeConfigsResult { error_code, ..Default::default() }];
                DescribeConfigsResponse { results, ..Default::default() }.into()
            }
            other => panic!("unexpected request: {other:?}"),
        }
    }

    fn consumer_group(self, group_id: Text) -> DescribedConsumerGroup {
        let (error, error_message) = match group_id.as_str() {
            "blocked" => (ErrorCode::None, Some("Split the group.".into())),
            "hidden" => (ErrorCode::TopicAuthorizationFailed, None),
            _ => (self.refusal.unwrap(), None),
        };
        DescribedConsumerGroup { group_id, error_code: error.code(), error_message, ..Default::default() }
    }
}

#[test]
fn groups_of_other_types_are_shown_without_members() {
    for refusal in [None, Some(ErrorCode::UnsupportedVersion), Some(ErrorCode::GroupIdNotFound)] {
        let broker = FakeBroker { groups: &[("old", ""), ("other", "future")], refusal };
        let lag: Value = serde_json::from_str(&broker.run(&["lag", "-o", "json"])).unwrap();
        let groups: Value =
            lag["groups"].as_array().unwrap().iter().map(|one| json!([one["type"], one["members"]])).collect();
        assert_eq!(groups, json!([["classic", []], ["future", null]]));
        assert_eq!(lag["missing"], json!([]));
        assert_has(
            &broker.run(&["describe", "other"]),
            "Stable, members unknown, coordinated by broker 0\ntype future\n",
        );
    }
}

#[test]
fn limits_and_missing_permissions_are_named() {
    let groups = &[("blocked", "consumer"), ("hidden", "consumer")];
    let broker = FakeBroker { groups, refusal: Some(ErrorCode::GroupIdNotFound) };
    let (limit, permission) = ("A limit prevents a new assignment", "the Describe permission on all of its topics");
    assert_has(&broker.run(&["describe", "blocked"]), &format!("{limit}\n  Split the group."));
    for part in ["Stable, members unknown", permission, "the DescribeConfigs permission on the group"] {
        assert_has(&broker.run(&["describe", "hidden"]), part);
    }
    for part in [limit, permission] {
        assert_has(&broker.run(&["lag"]), part);
    }
}
