//! The handshake in which client and server prove that they know the shared key: `HELO`, `PING`, `PONG`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA512, digest};
use ring::rand::SystemRandom;

use super::msgpack::{Reader, Token, encode};
use crate::pipeline::sources::shared::receiver::is_same_secret;

/// The name under which the server signs. Fluentd refuses a server that has the client's own name.
const SERVER_NAME: &[u8] = b"mcpp";

/// One handshake.
pub(super) struct Handshake<'a> {
    key: &'a str,
    /// Printable, because some clients decode it as text before they sign it.
    nonce: Vec<u8>,
}

impl<'a> Handshake<'a> {
    /// Returns `None` if the system has no random numbers.
    pub fn new(key: &'a str) -> Option<Handshake<'a>> {
        let random: [u8; 12] = ring::rand::generate(&SystemRandom::new()).ok()?.expose();
        Some(Handshake { key, nonce: STANDARD.encode(random).into_bytes() })
    }

    /// The server's first message. It asks for no user name.
    pub fn helo(&self) -> Vec<u8> {
        use Token::{Array, Bool, Bytes, Map};
        let (nonce, auth) = ([Bytes(b"nonce"), Bytes(&self.nonce)], [Bytes(b"auth"), Bytes(b"")]);
        encode(
            &[&[Array(2), Bytes(b"HELO"), Map(3)][..], &nonce, &auth, &[Bytes(b"keepalive"), Bool(true)]]
                .concat(),
        )
    }

    /// The answer to the client's first message, and whether the client knows the key.
    pub fn pong(&self, ping: &[u8]) -> (Vec<u8>, bool) {
        use Token::{Array, Bool, Bytes};
        let signature = self.verified_salt(ping).map(|salt| self.sign(salt, SERVER_NAME));
        let [reason, name, signed]: [&[u8]; 3] = match &signature {
            Some(signature) => [b"", SERVER_NAME, signature.as_bytes()],
            None => [b"shared_key mismatch", b"", b""],
        };
        let tokens =
            [Array(5), Bytes(b"PONG"), Bool(signature.is_some()), Bytes(reason), Bytes(name), Bytes(signed)];
        (encode(&tokens), signature.is_some())
    }

    fn verified_salt<'p>(&self, ping: &'p [u8]) -> Option<&'p [u8]> {
        let mut reader = Reader(ping);
        let is_ping = reader.token()? == Token::Array(6) && reader.text()? == b"PING";
        let (name, salt, signature) = (reader.text()?, reader.text()?, reader.text()?);
        (is_ping && is_same_secret(signature, self.sign(salt, name).as_bytes())).then_some(salt)
    }

    fn sign(&self, salt: &[u8], name: &[u8]) -> String {
        hex::encode(digest(&SHA512, &[salt, name, &self.nonce, self.key.as_bytes()].concat()))
    }
}
