//! Serves one client: the handshake, the messages and their acks.

use hyper::StatusCode;
use tokio::time::{Instant, timeout, timeout_at};

use super::handshake::Handshake;
use super::message::{Converter, Message};
use super::msgpack::{Framer, Token, encode};
use crate::base::config::renewal::Renewable;
use crate::base::event::BoxFuture;
use crate::base::telemetry::receive_counters::RECEIVE;
use crate::pipeline::checkpoint::AckNotifier;
use crate::pipeline::sources::shared::receiver::{
    Connection, ContentEncoding, Framing, Refusal, SMALL_MESSAGE, StreamProtocol,
};

/// The forward protocol.
pub(super) struct Forward {
    pub shared_key: Renewable<Option<String>>,
    pub max_line_bytes: usize,
}

impl Framing for Framer {
    fn message_len(&mut self, bytes: &[u8]) -> Result<Option<usize>, Refusal> {
        bytes.first().map_or(Ok(()), |first| Message::check_start(*first))?;
        Ok(self.length(bytes))
    }
}

impl StreamProtocol for Forward {
    fn is_shipper(&self) -> bool {
        true
    }

    fn receive<'a>(&'a self, connection: &'a mut Connection<'_>) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async move {
            if let Some(key) = &*self.shared_key.current() {
                let greeted = timeout(connection.server.timeout, authenticate(connection, key)).await;
                if !greeted.map_err(|_| Refusal::timed_out())?? {
                    return Ok(());
                }
            }

            let mut converter = Converter::new(connection.server.max_body, self.max_line_bytes);
            let ended = receive_messages(connection, &mut converter).await;
            converter.finish(&mut connection.lines);
            ended
        })
    }
}

async fn receive_messages(connection: &mut Connection<'_>, converter: &mut Converter) -> Result<(), Refusal> {
    while let Some(message) =
        connection.next_message(&mut Framer::default(), connection.server.max_body).await?
    {
        let sent = handle(connection, converter, message.as_bytes()).await?;
        if converter.held_bytes() > SMALL_MESSAGE {
            connection.take_buffer(message);
            connection.reserve(converter.held_bytes()).await?;
        } else {
            connection.release(message).await?;
        }

        if let Some(PendingAck { answer, delivered, deadline }) = sent {
            if timeout_at(deadline, delivered).await != Ok(Ok(true)) {
                return Err(unconfirmed());
            }
            connection.write(&answer).await?;
        }
    }
    Ok(())
}

/// Returns `false` if the client has left.
async fn authenticate(connection: &mut Connection<'_>, key: &str) -> Result<bool, Refusal> {
    let refused = |message| Refusal::new(StatusCode::UNAUTHORIZED, message);
    let handshake = Handshake::new(key).ok_or_else(|| refused("the system has no random numbers"))?;
    if connection.write(&handshake.helo()).await.is_err() {
        return Ok(false);
    }

    let without_key = || refused("it does not have the `shared_key`");
    let ping = match connection.next_message(&mut Framer::default(), SMALL_MESSAGE).await {
        Ok(Some(ping)) => ping,
        Ok(None) => return Ok(false),
        // A client that expects no handshake starts with its events.
        Err(refusal) if refusal.status == StatusCode::PAYLOAD_TOO_LARGE => return Err(without_key()),
        Err(refusal) => return Err(refusal),
    };
    let (pong, is_known) = handshake.pong(ping.as_bytes());
    connection.release(ping).await?;

    let written = connection.write(&pong).await;
    if is_known { written.map(|()| true) } else { Err(without_key()) }
}

/// Converts a message. If it asks for an ack, also sends its lines.
async fn handle(
    connection: &mut Connection<'_>,
    converter: &mut Converter,
    bytes: &[u8],
) -> Result<Option<PendingAck>, Refusal> {
    let Some(message) = Message::parse(bytes)? else { return Ok(None) };
    RECEIVE.requests.add(1);
    connection.expects_acks = message.chunk.is_some();
    if message.chunk.is_some() || message.tag != connection.tag {
        connection.send_lines().await?;
        message.tag.clone_into(&mut connection.tag);
    }
    if message.encoding != ContentEncoding::None {
        connection.acquire_permit().await?;
    }

    let converted = converter.convert(&message, &mut connection.lines);
    let Some(chunk) = message.chunk else { return converted.map(|()| None) };
    // After an error, the client sends the whole chunk again.
    let lines = std::mem::take(&mut connection.lines);
    converted?;

    let (notifier, delivered) = AckNotifier::new();
    let deadline = Instant::now() + connection.server.timeout;
    let client = connection.to_client();
    // Fluent Bit's chunk id is a hash of the entries, which two tags may share.
    let key = [message.tag, b"\0", chunk].concat();
    let sending = connection.server.intake.send_relayed(&client, Some(&key), lines, Some(notifier));
    timeout_at(deadline, sending).await.map_err(|_| unconfirmed())??;

    let answer = encode(&[Token::Map(1), Token::Bytes(b"ack"), Token::Bytes(chunk)]);
    Ok(Some(PendingAck { answer, delivered, deadline }))
}

/// The ack of a chunk whose lines are in the lanes.
struct PendingAck {
    answer: Vec<u8>,
    delivered: tokio::sync::oneshot::Receiver<bool>,
    deadline: Instant,
}

fn unconfirmed() -> Refusal {
    Refusal::unavailable("its chunk was not delivered within `timeout`, so it has to send it again")
}
