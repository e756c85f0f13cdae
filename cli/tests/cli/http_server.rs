// SPDX-License-Identifier: Apache-2.0
//! Shared by the tests: a server whose responses they write byte by byte.
use std::io::{Read, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};

use odradek_harness::TIMEOUT;

/// Answers one request on each connection, until the tests end.
pub(crate) fn serve(mut respond: impl FnMut(&str, &mut TcpStream) -> Vec<u8> + Send + 'static) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
            if let Some(request) = read_request(&mut stream) {
                let response = respond(&request, &mut stream);
                stream.write_all(&response).ok();
            }
        }
    });
    address
}

/// Head and body.
pub(crate) fn read_request(stream: &mut dyn Read) -> Option<String> {
    let (mut request, mut byte) = (String::new(), [0]);
    while !request.ends_with("\r\n\r\n") {
        stream.read_exact(&mut byte).ok()?;
        request.push(byte[0].into());
    }
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.take(length.unwrap_or(0)).read_to_string(&mut request).ok()?;
    Some(request)
}

/// `status` may be followed by headers.
pub(crate) fn response(status: &str, body: &[u8]) -> Vec<u8> {
    [format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len()).as_bytes(), body]
        .concat()
}
