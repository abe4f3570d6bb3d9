//! Verifies servers for all TLS clients except Kafka's, which uses OpenSSL, and explains failed handshakes.
//!
//! * A certificate is trusted if a trusted certificate has signed it, or if it is one of the trusted certificates. The
//!   latter admits self-signed ones, which usually declare themselves a CA.
//! * Either way its name and its period of validity are checked, and the server must have its private key.

use std::error::Error as StdError;
use std::io;
use std::sync::Arc;

use ring::digest::{SHA256, digest};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    AlertDescription, CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error,
    InvalidMessage, RootCertStore, SignatureScheme,
};

use super::private_key::UnusableKey;
use crate::base::config::http_defaults::crypto_provider;
use crate::base::event::{SECOND, time};

/// Parses a PEM file that holds at least one certificate.
pub fn parse_certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let reason = match CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() {
        Ok(found) if !found.is_empty() => return Ok(found),
        Ok(_) => "no certificate found".to_owned(),
        Err(why) => format!("not readable as PEM: {why}"),
    };

    // One file often has both the certificate and its key.
    Err(match UnusableKey::recognise(pem) {
        Some(UnusableKey::Der) => {
            format!(
                "{reason}: the file is DER; convert it with `openssl x509 -inform der -in FILE -out cert.pem`"
            )
        }
        Some(form) => format!("{reason}: {form}"),
        None => reason,
    })
}

/// Decides which servers a client accepts. By default it trusts none.
#[derive(Debug)]
pub struct ServerVerifier {
    /// The name to expect instead of the host in the address.
    pub name: Option<ServerName<'static>>,
    /// Accept any certificate whose private key the server has.
    pub accepts_any: bool,
    roots: RootCertStore,
    /// SHA-256 of each trusted certificate, which is smaller than a copy of the system's trust store.
    fingerprints: Vec<Vec<u8>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Default for ServerVerifier {
    fn default() -> ServerVerifier {
        ServerVerifier {
            name: None,
            accepts_any: false,
            roots: RootCertStore::empty(),
            fingerprints: Vec::new(),
            algorithms: crypto_provider().signature_verification_algorithms,
        }
    }
}

impl ServerVerifier {
    /// Trusts these certificates.
    pub fn trust(&mut self, certificates: Vec<CertificateDer<'_>>) -> Result<(), Error> {
        for certificate in certificates {
            let fingerprint = fingerprint(&certificate);
            self.roots.add(certificate)?;
            self.fingerprints.push(fingerprint);
        }
        Ok(())
    }

    /// Trusts the valid certificates of the system's trust store, or of `SSL_CERT_FILE`. Returns whether it trusts any.
    pub fn trust_system(&mut self) -> bool {
        for certificate in rustls_native_certs::load_native_certs().certs {
            drop(self.trust(vec![certificate]));
        }
        !self.roots.is_empty()
    }

    /// Starts the configuration of a client.
    pub fn into_config(self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
    }
}

fn fingerprint(certificate: &CertificateDer<'_>) -> Vec<u8> {
    digest(&SHA256, certificate).as_ref().to_vec()
}

/// Whether the error is this one of webpki's, for which rustls has no variant.
fn is_other(error: &CertificateError, name: &str) -> bool {
    matches!(error, CertificateError::Other(other) if format!("{other:?}").contains(name))
}

/// Whether verification found no trusted issuer. webpki has checked the period of validity by then.
fn is_untrusted(error: &CertificateError) -> bool {
    *error == CertificateError::UnknownIssuer || is_other(error, "CaUsedAsEndEntity")
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.accepts_any {
            return Ok(ServerCertVerified::assertion());
        }
        let (parsed, algorithms) = (ParsedCertificate::try_from(cert)?, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)
        {
            Err(Error::InvalidCertificate(error))
                if is_untrusted(&error) && self.fingerprints.contains(&fingerprint(cert)) => {}
            other => other?,
        }
        verify_server_name(&parsed, self.name.as_ref().unwrap_or(host))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, cert, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, cert, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Where a user configures a client's TLS, as remedies name it.
#[derive(Clone, Copy, Debug)]
pub struct TlsSettingNames {
    /// The file of trusted certificates.
    pub ca: &'static str,
    /// The name that the certificate must have.
    pub host: &'static str,
    /// The client certificate, if one can be set.
    pub client: Option<&'static str>,
    /// The remedy for a port without TLS.
    pub plaintext: &'static str,
}

/// The remedies for a client that has only a URL and the system's trust store.
pub const NO_SETTINGS: TlsSettingNames = TlsSettingNames {
    ca: "`SSL_CERT_FILE`",
    host: "the server's URL",
    client: None,
    plaintext: "use `http://` or another port",
};

/// The cause and the remedy, if the error or one of its sources is a known TLS failure.
pub fn explain(mut error: &(dyn StdError + 'static), names: TlsSettingNames) -> Option<String> {
    let error: &Error = loop {
        if let Some(found) = error.downcast_ref() {
            break found;
        }
        error = match error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
            // Its `source` would skip the wrapped error.
            Some(wrapped) => wrapped,
            None => error.source()?,
        };
    };
    match error {
        Error::InvalidCertificate(error) => {
            Some(format!("the server's certificate {}", explain_certificate(error, names)?))
        }
        Error::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::UnknownCA,
        ) => Some(format!(
            "the server requires a client certificate that it trusts ({error}); check {}",
            names.client?
        )),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            Some(format!("the port does not serve TLS; {}", names.plaintext))
        }
        _ => None,
    }
}

fn explain_certificate(error: &CertificateError, names: TlsSettingNames) -> Option<String> {
    const NO_NAMES: &str = "has no subjectAltName, and its common name does not count; issue it again with one, such as \
                            `openssl req -addext subjectAltName=DNS:HOST`";
    let date = |at: &UnixTime| time::to_rfc3339(at.as_secs().cast_signed().saturating_mul(SECOND));
    Some(match error {
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            NO_NAMES.to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            // The names have the form `DnsName("a")` or `IpAddress(::1)`.
            let bare = |name: &String| {
                name.split(['(', ')']).nth(1).unwrap_or(name).trim_matches('"').escape_debug().to_string()
            };
            let presented = presented.iter().take(10).map(bare).collect::<Vec<_>>().join(", ");
            format!(
                "is for {presented}, not for {}; use one of its names in {}",
                expected.to_str(),
                names.host
            )
        }
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}; renew it, or correct this machine's clock", date(not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("is not valid before {}; correct this machine's clock", date(not_before))
        }
        // Certificates of version 1 have no extensions.
        _ if is_other(error, "UnsupportedCertVersion") => NO_NAMES.to_owned(),
        // The signature is bad if a trusted CA only has the issuer's name.
        _ if is_untrusted(error) || *error == CertificateError::BadSignature => format!(
            "has an unknown issuer; set {} to the CA certificate that signed it, or to the certificate itself if it is \
             self-signed",
            names.ca
        ),
        _ => return None,
    })
}

/// A short description of common connection errors.
pub fn describe_io_error(cause: &io::Error, tls: TlsSettingNames) -> String {
    match cause.kind() {
        io::ErrorKind::NotFound => "no such socket".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::TimedOut => "connection timed out".to_owned(),
        _ => explain(cause, tls).unwrap_or_else(|| cause.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NAMES: TlsSettingNames = TlsSettingNames { ca: "CA", host: "HOST", client: None, plaintext: "" };

    fn read(name: &str) -> Vec<CertificateDer<'static>> {
        let path = format!("{}/fixtures/tls/{name}.pem", env!("CARGO_MANIFEST_DIR"));
        parse_certificates(&std::fs::read(path).unwrap()).unwrap()
    }

    #[test]
    fn a_trusted_certificate_needs_no_issuer_but_a_name_and_a_valid_period() {
        let (own, nameless) = ("self-signed/server", "self-signed/no-names");
        for (trusted, presented, host, year, expected) in [
            ("ca", "server", "localhost", 2030, "accepted"),
            ("server", "server", "localhost", 2030, "accepted"),
            (own, own, "localhost", 2030, "accepted"),
            (own, own, "127.0.0.1", 2030, "accepted"),
            (
                own,
                own,
                "other",
                2030,
                "is for localhost, 127.0.0.1, not for other; use one of its names in HOST",
            ),
            (own, own, "localhost", 2200, "expired at 2126-"),
            ("server", "server", "localhost", 2200, "expired at 2126-"),
            (own, own, "localhost", 2000, "is not valid before 2026-"),
            (nameless, nameless, "localhost", 2030, "has no subjectAltName"),
            // The same subject, but another certificate.
            (nameless, own, "localhost", 2030, "unknown issuer; set CA to"),
            ("other-ca", "server", "localhost", 2030, "unknown issuer; set CA to"),
        ] {
            let mut verifier = ServerVerifier::default();
            verifier.trust(read(trusted)).unwrap();
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            let found = match verifier.verify_server_cert(
                &read(presented)[0],
                &[],
                &host.try_into().unwrap(),
                &[],
                now,
            ) {
                Ok(_) => "accepted".to_owned(),
                Err(error) => explain(&io::Error::other(io::Error::other(error)), NAMES).unwrap(),
            };
            assert!(found.contains(expected), "{trusted}, {presented}, {host}, {year}: {found}");
        }
    }
}
