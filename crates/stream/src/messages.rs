//! Streams a response as WebSocket messages, which is how browsers and old clients read watches and logs.
//!
//! Contract: every piece of the response is one message, in order. Data from the client is ignored, except for pings
//! and close frames. The session ends with the last piece, when the client closes it, or if the socket fails.

use std::io;
use std::task::{Context, Poll};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::websocket::{CLOSE_NORMAL, Decoder, Piece, encode_binary, encode_close, encode_pong, encode_text};

const READ_BYTES: usize = 4096;

/// How a piece is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageForm {
    /// A text message.
    Text,
    /// A binary message.
    Binary,
    /// A text message in base64.
    Base64,
}

/// Sends each piece as a message until there are no more, the client closes the session, or the socket fails.
pub async fn send_messages<T: AsyncRead + AsyncWrite + Unpin>(
    socket: T,
    form: MessageForm,
    mut poll_next: impl FnMut(&mut Context<'_>) -> Poll<Option<Bytes>>,
) -> io::Result<()> {
    let (mut from, mut to) = tokio::io::split(socket);
    let mut incoming = Incoming::default();
    let mut output = BytesMut::new();
    loop {
        incoming.input.reserve(READ_BYTES);
        let goes_on = tokio::select! {
            piece = std::future::poll_fn(&mut poll_next) => encode(piece, form, &mut output),
            count = from.read_buf(&mut incoming.input) => count? > 0 && incoming.hear(&mut output),
        };
        to.write_all_buf(&mut output).await?;
        to.flush().await?;
        if !goes_on {
            return to.shutdown().await;
        }
    }
}

/// Encodes a piece, or the close frame after the last one. Returns whether the session continues.
fn encode(piece: Option<Bytes>, form: MessageForm, output: &mut BytesMut) -> bool {
    match (&piece, form) {
        (None, _) => encode_close(output, CLOSE_NORMAL),
        (Some(piece), MessageForm::Text) => encode_text(output, piece),
        (Some(piece), MessageForm::Binary) => encode_binary(output, piece),
        (Some(piece), MessageForm::Base64) => encode_text(output, STANDARD.encode(piece).as_bytes()),
    }
    piece.is_some()
}

#[derive(Default)]
struct Incoming {
    decoder: Decoder,
    input: BytesMut,
}

impl Incoming {
    /// Handles data from the client and appends the reply. Returns whether the session continues.
    fn hear(&mut self, output: &mut BytesMut) -> bool {
        loop {
            match self.decoder.next(&mut self.input) {
                Ok(Some(Piece::Ping(payload))) => encode_pong(output, &payload),
                Ok(Some(Piece::Data { .. } | Piece::Pong)) => {}
                Ok(None) => return true,
                Ok(Some(Piece::Close(code))) => {
                    encode_close(output, code);
                    return false;
                }
                Err(error) => {
                    encode_close(output, error.code);
                    return false;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::websocket::client_frame;

    async fn sent(form: MessageForm, pieces: &[&'static str]) -> Vec<u8> {
        let (near, mut far) = tokio::io::duplex(1024);
        let mut pieces =
            pieces.iter().map(|piece| Bytes::from_static(piece.as_bytes())).collect::<Vec<_>>().into_iter();
        send_messages(near, form, |_| Poll::Ready(pieces.next())).await.unwrap();
        let mut all = Vec::new();
        far.read_to_end(&mut all).await.unwrap();
        all
    }

    #[tokio::test]
    async fn every_piece_is_a_message_and_a_close_frame_follows_the_last() {
        let close = b"\x88\x02\x03\xe8";
        assert_eq!(sent(MessageForm::Text, &["ab", "c"]).await, [&b"\x81\x02ab\x81\x01c"[..], close].concat());
        assert_eq!(sent(MessageForm::Binary, &["ab"]).await, [&b"\x82\x02ab"[..], close].concat());
        assert_eq!(sent(MessageForm::Base64, &["ab"]).await, [&b"\x81\x04YWI="[..], close].concat());
    }

    #[tokio::test]
    async fn a_ping_is_answered_and_a_close_frame_ends_the_session() {
        let (near, mut far) = tokio::io::duplex(1024);
        let session = tokio::spawn(send_messages(near, MessageForm::Text, |_| Poll::Pending));
        far.write_all(&client_frame(0x89, b"hi")).await.unwrap();
        far.write_all(&client_frame(0x81, b"of no interest")).await.unwrap();
        far.write_all(&client_frame(0x88, &1000u16.to_be_bytes())).await.unwrap();
        let mut all = Vec::new();
        far.read_to_end(&mut all).await.unwrap();
        assert_eq!(all, b"\x8a\x02hi\x88\x02\x03\xe8");
        session.await.unwrap().unwrap();
    }
}
