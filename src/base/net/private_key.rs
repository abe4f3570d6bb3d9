//! Reads private keys, and explains the forms that mcpp cannot use. No error quotes the file.

use memchr::memmem;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;

/// The tag with which every key, certificate and bundle starts in DER.
const SEQUENCE: u8 = 0x30;

/// Marks a DER length whose other bits count the bytes that follow.
const LONG_LENGTH: u8 = 0x80;

/// The first member of a PKCS#12 bundle: the integer 3.
const PKCS12_VERSION: [u8; 3] = [0x02, 0x01, 0x03];

/// Why a file yields no private key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableKey {
    /// PEM with a passphrase, as PKCS#8 or in OpenSSL's traditional form.
    #[error(
        "the private key is encrypted; write a copy without the passphrase with `openssl pkey -in FILE -out key.pem`, \
         and let only mcpp's user read it"
    )]
    Encrypted,
    /// A `.p12` or `.pfx` file.
    #[error(
        "the file is a PKCS#12 bundle, not PEM; extract the certificate and the unencrypted key with \
         `openssl pkcs12 -in FILE -nodes -out both.pem`"
    )]
    Pkcs12,
    /// A binary key, with or without a passphrase.
    #[error(
        "the file is DER, not PEM; convert it to an unencrypted key with `openssl pkey -inform der -in FILE -out key.pem`"
    )]
    Der,
    /// Anything else.
    #[error("no private key can be read; name a PEM file with a complete `PRIVATE KEY` section")]
    Missing,
}

impl UnusableKey {
    /// The form of a file that needs converting.
    pub fn recognise(bytes: &[u8]) -> Option<UnusableKey> {
        let marks = ["BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];
        if marks.iter().any(|mark| memmem::find(bytes, mark.as_bytes()).is_some()) {
            return Some(UnusableKey::Encrypted);
        }

        let [SEQUENCE, length, rest @ ..] = bytes else { return None };
        let content = rest.get(usize::from(length.saturating_sub(LONG_LENGTH))..)?;
        if content.starts_with(&PKCS12_VERSION) {
            return Some(UnusableKey::Pkcs12);
        }

        // The tag is also the digit 0.
        str::from_utf8(bytes).is_err().then_some(UnusableKey::Der)
    }
}

/// Parses the first unencrypted key of a PEM file.
pub fn parse_private_key(pem: &[u8]) -> Result<PrivateKeyDer<'static>, UnusableKey> {
    PrivateKeyDer::from_pem_slice(pem)
        .map_err(|_| UnusableKey::recognise(pem).unwrap_or(UnusableKey::Missing))
}
