// SPDX-License-Identifier: Apache-2.0
//! Transfers that take longer than their timeout succeed as long as their bytes flow.
use std::time::Duration;

use bytes::Bytes;
use odradek_objects::{ObjectStore as _, StoreConfig, with_silence_timeout};
use odradek_objects_cloud::CloudStore;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::sleep;

use crate::scripted_server::{ScriptedServer, response};

const TIMEOUT: Duration = Duration::from_secs(6);
/// The parts of an object take 8 s together, and the sender's socket buffers at most a quarter of them.
const PARTS: usize = 160;
const PART_BYTES: usize = 128 << 10;
const PART_TIME: Duration = Duration::from_millis(50);

async fn serve_slowly(mut stream: TcpStream) -> std::io::Result<()> {
    let (mut head, mut part) = (Vec::new(), vec![0; PART_BYTES]);
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    if head.starts_with(b"PUT ") {
        for _ in 0..PARTS {
            sleep(PART_TIME).await;
            stream.read_exact(&mut part).await?;
        }
        return stream.write_all(response(200, "etag: \"1\"\r\n", "").as_bytes()).await;
    }
    stream.write_all(format!("HTTP/1.1 200 X\r\ncontent-length: {}\r\n\r\n", PARTS * PART_BYTES).as_bytes()).await?;
    for _ in 0..PARTS {
        sleep(PART_TIME).await;
        stream.write_all(&part).await?;
    }
    Ok(())
}

#[tokio::test]
async fn an_upload_and_a_read_outlast_their_timeout_on_a_slow_link() {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(PART_BYTES as u32).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(8).unwrap();
    let endpoint = Some(format!("http://{}", listener.local_addr().unwrap()));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve_slowly(stream));
        }
    });
    let credentials = ScriptedServer::start(|_| String::new()).await;
    let store = CloudStore::new(StoreConfig { endpoint, ..credentials.config("s3") });
    let content = Bytes::from(vec![0; PARTS * PART_BYTES]);
    let put = with_silence_timeout(TIMEOUT, store.put("a", vec![content.clone()]));
    let get = with_silence_timeout(TIMEOUT, store.get("a", content.len()));
    let (stored, read) = tokio::join!(put, get);
    assert_eq!(stored, Some(Ok(())));
    assert_eq!(read.map(|read| read.map(|bytes| bytes.len())), Some(Ok(content.len())));
}
