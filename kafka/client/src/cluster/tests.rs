// SPDX-License-Identifier: Apache-2.0
//! Requests to two fake brokers, which hang or are slow.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_wire::messages::{
    AclCreationResult, CreateAclsRequest, CreateAclsResponse, MetadataResponse, MetadataResponseBroker,
};
use odradek_wire::{ApiKey, Decoder, ErrorCode, RequestHeader, api_versions, frame};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::{Client, REQUEST_TIMEOUT};
use crate::connection::ClientConfig;
use crate::error::Error;

const SLOW: Duration = Duration::from_millis(1500);
const HUNG: Duration = Duration::from_hours(1);

#[derive(Default)]
struct Cluster {
    listed: Vec<MetadataResponseBroker>,
    /// How long each broker takes for Metadata.
    read_delays: [Duration; 2],
    change_delay: Duration,
    /// Whether a broker is fenced as soon as it has received a change.
    fences: bool,
    /// The error of the next change.
    error: Option<ErrorCode>,
    /// The broker that has received each change.
    changes: Vec<usize>,
}

impl Cluster {
    fn respond(&mut self, broker: usize, header: &RequestHeader) -> (Duration, Vec<u8>) {
        let (id, key, version) = (header.correlation_id, header.key, header.version);
        let (delay, response) = match key {
            ApiKey::ApiVersions => {
                (Duration::ZERO, frame::encode_response(id, key, version, &api_versions::response(|_| true)))
            }
            ApiKey::Metadata => {
                let response = MetadataResponse { brokers: self.listed.clone(), ..MetadataResponse::default() };
                (self.read_delays[broker], frame::encode_response(id, key, version, &response))
            }
            _ => {
                self.changes.push(broker);
                if self.fences {
                    self.listed.remove(broker);
                }
                let error_code = self.error.take().map_or(0, ErrorCode::code);
                let results = vec![AclCreationResult { error_code, ..AclCreationResult::default() }];
                let response = CreateAclsResponse { results, ..CreateAclsResponse::default() };
                (self.change_delay, frame::encode_response(id, key, version, &response))
            }
        };
        (delay, response.unwrap().concat())
    }
}

async fn serve(cluster: Arc<Mutex<Cluster>>, broker: usize, mut stream: TcpStream) -> std::io::Result<()> {
    loop {
        let size = stream.read_u32().await?;
        let mut request = vec![0_u8; size as usize];
        stream.read_exact(&mut request).await?;
        let header = RequestHeader::decode(&mut Decoder::new(Bytes::from(request))).unwrap();
        let (delay, response) = cluster.lock().respond(broker, &header);
        sleep(delay).await;
        stream.write_all(&response).await?;
    }
}

async fn start(cluster: Cluster) -> (Arc<Mutex<Cluster>>, Client) {
    let (cluster, mut bootstrap) = (Arc::new(Mutex::new(cluster)), Vec::new());
    for broker in 0..2_usize {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (node_id, port) = (broker as i32, i32::from(listener.local_addr().unwrap().port()));
        bootstrap.push(format!("127.0.0.1:{port}"));
        cluster.lock().listed.push(MetadataResponseBroker { node_id, host: "127.0.0.1".into(), port, rack: None });
        let cluster = Arc::clone(&cluster);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(Arc::clone(&cluster), broker, stream));
            }
        });
    }
    (cluster, Client::unconnected(ClientConfig::plaintext(bootstrap)))
}

async fn change(client: &mut Client) -> Result<CreateAclsResponse, Error> {
    timeout(REQUEST_TIMEOUT / 2, Box::pin(client.call(|_| CreateAclsRequest::default()))).await.unwrap()
}

#[tokio::test]
async fn a_slow_broker_answers_a_read_whether_it_comes_before_or_after_a_hung_one() {
    for read_delays in [[HUNG, SLOW], [SLOW, HUNG]] {
        let (_, mut client) = start(Cluster { read_delays, ..Cluster::default() }).await;
        timeout(REQUEST_TIMEOUT / 2, Box::pin(client.metadata(None))).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_client_connects_although_the_load_balancer_first_picks_a_hung_broker() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let config = ClientConfig::plaintext(vec![listener.local_addr().unwrap().to_string()]);
    tokio::spawn(async move {
        let _hung = listener.accept().await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        serve(Arc::default(), 0, stream).await
    });
    Box::pin(Client::connect(config)).await.unwrap();
}

#[tokio::test]
async fn a_connection_that_times_out_before_the_fencing_counts_as_a_failover() {
    let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = Client::unconnected(ClientConfig::plaintext(vec![hung.local_addr().unwrap().to_string()]));
    client.options.connect_timeout = Duration::from_millis(10);
    assert!(Box::pin(client.metadata(None)).await.unwrap_err().is_failover());
}

#[tokio::test]
async fn a_change_avoids_a_hung_broker_with_an_open_connection() {
    let (cluster, mut client) = start(Cluster::default()).await;
    client.metadata(None).await.unwrap();
    cluster.lock().read_delays[0] = HUNG;
    change(&mut client).await.unwrap();
    assert_eq!(cluster.lock().changes, [1]);
}

#[tokio::test]
async fn a_change_is_repeated_after_the_controller_was_replaced() {
    let (cluster, mut client) = start(Cluster { error: Some(ErrorCode::NotController), ..Cluster::default() }).await;
    Box::pin(client.create_acls(&[])).await.unwrap();
    assert_eq!(cluster.lock().changes.len(), 2);
}

#[tokio::test]
async fn a_slow_change_is_awaited_and_not_repeated() {
    let (cluster, mut client) = start(Cluster { change_delay: SLOW, ..Cluster::default() }).await;
    change(&mut client).await.unwrap();
    assert_eq!(cluster.lock().changes.len(), 1);
}

#[tokio::test]
async fn a_change_fails_and_is_not_repeated_if_its_broker_is_fenced() {
    let (cluster, mut client) = start(Cluster { change_delay: HUNG, fences: true, ..Cluster::default() }).await;
    assert!(change(&mut client).await.unwrap_err().is_failover());
    assert_eq!(cluster.lock().changes.len(), 1);
}
