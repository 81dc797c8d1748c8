//! The byte stream under a connection: TCP, TLS or a unix socket.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::io_error::from_io_error;
use crate::clock::BootInstant;
use crate::error::{Cause, Error};
use crate::task::lock;

/// How many of the server's first bytes are kept to explain a failed handshake.
const FIRST_BYTES: usize = 2048;

/// A stream of bytes to and from a server.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Makes dropping the stream reset the connection and discard unsent data. After a normal close,
    /// the kernel keeps retransmitting, and Redis could execute a command minutes later.
    fn reset_on_drop(&self) {}
}

impl Stream for TcpStream {
    fn reset_on_drop(&self) {
        // This fails only if the connection has already ended, and then nothing is left to discard.
        let _ = self.set_zero_linger();
    }
}

impl Stream for TlsStream<TcpStream> {
    fn reset_on_drop(&self) {
        self.get_ref().0.reset_on_drop();
    }
}

#[cfg(unix)]
impl Stream for tokio::net::UnixStream {}

/// A stream that stays accessible after the `redis` crate has taken ownership of a clone.
///
/// The crate cannot reset a socket, reports most I/O errors as "broken pipe", and does not expose when
/// bytes last arrived. The socket closes when the last clone is dropped.
#[derive(Clone)]
pub struct SharedStream(Arc<Mutex<State>>);

struct State {
    stream: Box<dyn Stream>,
    first_bytes: Vec<u8>,
    last_read: BootInstant,
    read_error: Option<Error>,
    write_error: Option<Error>,
}

impl SharedStream {
    /// Takes ownership of `stream`.
    pub fn new(stream: Box<dyn Stream>) -> Self {
        SharedStream(Arc::new(Mutex::new(State {
            stream,
            first_bytes: Vec::new(),
            last_read: BootInstant::now(),
            read_error: None,
            write_error: None,
        })))
    }

    /// Why the crate ended the connection. Without an I/O error, it could not parse a reply.
    pub fn error(&self) -> Error {
        let protocol_error = || Error::NotRedis(Cause::new("the server sent an invalid reply"));
        lock(&self.0).read_error.clone().unwrap_or_else(protocol_error)
    }

    /// The first bytes that the server sent.
    pub fn first_bytes(&self) -> Vec<u8> {
        lock(&self.0).first_bytes.clone()
    }

    /// When bytes last arrived.
    pub fn last_read(&self) -> BootInstant {
        lock(&self.0).last_read
    }

    /// See [`Stream::reset_on_drop`].
    pub fn reset_on_drop(&self) {
        lock(&self.0).stream.reset_on_drop();
    }

    /// Polls a write. After an error, this and all later writes are discarded and return `discarded`, so
    /// that the crate goes on reading: a server that closed the connection may have sent its reason first.
    fn poll_or_discard<T>(
        &self,
        context: &mut Context<'_>,
        discarded: T,
        write: impl FnOnce(Pin<&mut dyn Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let mut state = lock(&self.0);
        if state.write_error.is_none() {
            match ready!(write(Pin::new(&mut *state.stream), context)) {
                Ok(written) => return Poll::Ready(Ok(written)),
                Err(error) => {
                    state.write_error = Some(from_io_error(&error));
                    // At the record limit of TLS 1.2, rustls has buffered a `close_notify`. Without
                    // it, the server would keep the connection open, and the read would stall.
                    let _ = Pin::new(&mut *state.stream).poll_flush(context);
                }
            }
        }
        Poll::Ready(Ok(discarded))
    }
}

impl AsyncRead for SharedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let state = &mut *lock(&self.0);
        let start = buffer.filled().len();
        let result = ready!(Pin::new(&mut *state.stream).poll_read(context, buffer));
        match (&result, &buffer.filled()[start..]) {
            (Err(error), _) => _ = state.read_error.get_or_insert_with(|| from_io_error(error)),
            (Ok(()), []) => {
                let closed = Error::Unreachable(Cause::closed_by_server());
                state.read_error.get_or_insert(state.write_error.clone().unwrap_or(closed));
            }
            (Ok(()), bytes) => {
                state.last_read = BootInstant::now();
                let room = FIRST_BYTES - state.first_bytes.len();
                state.first_bytes.extend(bytes.iter().take(room));
            }
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for SharedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_or_discard(context, bytes.len(), |stream, context| {
            stream.poll_write(context, bytes)
        })
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_or_discard(context, (), |stream, context| stream.poll_flush(context))
    }

    /// Does nothing: another clone may still use the stream.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
