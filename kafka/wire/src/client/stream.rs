// SPDX-License-Identifier: Apache-2.0
//! The byte stream under a client connection: a plain socket, or TLS over a socket.
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::task::{Context, Waker};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// Segments per system call. Linux allows 1,024; 64 fill a socket buffer.
const MAX_SLICES: usize = 64;

#[derive(Debug)]
pub enum ClientStream {
    /// Without encryption.
    Plain(TcpStream),
    /// With TLS. The socket has a buffer, since rustls asks for 4 KiB at a time.
    Tls(Box<TlsStream<BufReader<TcpStream>>>),
}

impl From<TcpStream> for ClientStream {
    fn from(socket: TcpStream) -> Self {
        Self::Plain(socket)
    }
}

impl ClientStream {
    /// The socket, for its options.
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) => socket,
            Self::Tls(stream) => stream.get_ref().0.get_ref(),
        }
    }

    /// Waits until a read returns something. Needs no buffer, unlike a read.
    pub(super) async fn readable(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) => socket.readable().await,
            // rustls explains the end of a stream in a long text.
            Self::Tls(stream) => match stream.fill_buf().await {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(error.kind().into()),
                received => received.map(drop),
            },
        }
    }

    /// Appends what is received to `buffer`.
    ///
    /// # Errors
    /// `UnexpectedEof` at the end of the stream.
    pub(super) async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<()> {
        let received = match self {
            Self::Plain(socket) => socket.read_buf(buffer).await,
            Self::Tls(stream) => stream.read_buf(buffer).await,
        };
        if received? == 0 { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }

    /// Writes all segments with as few system calls as possible.
    ///
    /// # Errors
    /// Fails if the connection is closed or breaks. Some of the bytes may have been sent.
    pub async fn write(&mut self, segments: Vec<Bytes>) -> io::Result<()> {
        match self {
            Self::Plain(socket) => write_segments(socket, segments).await,
            Self::Tls(stream) => {
                write_segments(stream, segments).await?;
                stream.flush().await
            }
        }
    }

    /// Waits until the other side closes the connection, or sends something. Returns the reason why the connection
    /// cannot be used any more. Cancel safe.
    pub async fn closed(&mut self) -> io::Error {
        let received = match self {
            Self::Plain(socket) => socket.read(&mut [0]).await,
            Self::Tls(stream) => stream.fill_buf().await.map(<[u8]>::len),
        };
        match received {
            Ok(0) => io::ErrorKind::UnexpectedEof.into(),
            Ok(_) => io::Error::new(io::ErrorKind::InvalidData, "data without a request"),
            Err(error) => error,
        }
    }

    /// Whether the other side has neither closed the connection nor sent anything.
    pub(super) fn is_idle(&mut self) -> bool {
        pin!(self.closed()).poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }
}

async fn write_segments(stream: &mut (impl AsyncWrite + Unpin), segments: Vec<Bytes>) -> io::Result<()> {
    let mut segments = VecDeque::from(segments);
    while !segments.is_empty() {
        let slices: Vec<IoSlice<'_>> = segments.iter().take(MAX_SLICES).map(|segment| IoSlice::new(segment)).collect();
        let mut written = stream.write_vectored(&slices).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while let Some(first) = segments.front_mut() {
            if written < first.len() {
                first.advance(written);
                break;
            }
            written -= first.len();
            segments.pop_front();
        }
    }
    Ok(())
}
