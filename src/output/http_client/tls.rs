//! TLS configuration of a sink: trusted roots and client certificate.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::config::{Diags, Settings};

use super::HttpVersion;
use super::settings::TlsSettings;

/// Builds the client configuration, or reports the error at its location under `tls`.
pub(crate) fn client_config(
    tls: &TlsSettings,
    version: HttpVersion,
    settings: &Settings<'_>,
    diags: &mut Diags,
) -> Option<ClientConfig> {
    match configure(tls, version, settings) {
        Ok(config) => Some(config),
        Err((key, message)) => {
            diags.error(settings.range_at(&["tls", key]), message, "this cannot be used", None);
            None
        }
    }
}

/// The setting's key and the error message.
type TlsError = (&'static str, String);

fn configure(
    tls: &TlsSettings,
    version: HttpVersion,
    settings: &Settings<'_>,
) -> Result<ClientConfig, TlsError> {
    let provider = Arc::new(crate::config::http_defaults::crypto_provider());
    let mut roots = RootCertStore::empty();
    match &tls.ca {
        Some(path) => {
            for certificate in read_certificates(path, settings).map_err(|why| ("ca", why))? {
                roots.add(certificate).map_err(|why| ("ca", format!("{path}: {why}")))?;
            }
        }
        None => {
            let found = rustls_native_certs::load_native_certs();
            roots.add_parsable_certificates(found.certs);
        }
    }
    let name = match &tls.server_name {
        Some(name) => Some(
            ServerName::try_from(name.clone())
                .map_err(|_| ("server_name", format!("'{name}' is not a valid server name")))?,
        ),
        None => None,
    };
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|why| ("", why.to_string()))?;
    let algorithms = provider.signature_verification_algorithms;
    let custom = |named| Arc::new(CustomVerifier { algorithms, named });
    let builder = if !tls.verify {
        builder.dangerous().with_custom_certificate_verifier(custom(None))
    } else if let Some(name) = name {
        // Fails without root certificates, because no server could be verified.
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider)
            .build()
            .map_err(|why| ("server_name", why.to_string()))?;
        builder.dangerous().with_custom_certificate_verifier(custom(Some((inner, name))))
    } else {
        builder.with_root_certificates(roots)
    };
    let mut config = match (&tls.cert, &tls.key) {
        (None, None) => builder.with_no_client_auth(),
        (Some(_), None) => return Err(("cert", "a certificate without its key: write key:".to_owned())),
        (None, Some(_)) => return Err(("key", "a key without its certificate: write cert:".to_owned())),
        (Some(cert), Some(key)) => {
            let chain = read_certificates(cert, settings).map_err(|why| ("cert", why))?;
            let bytes = settings.read_file(key).map_err(|why| ("key", why))?;
            let private =
                PrivateKeyDer::from_pem_slice(&bytes).map_err(|why| ("key", format!("{key}: {why}")))?;
            builder.with_client_auth_cert(chain, private).map_err(|why| ("key", format!("{key}: {why}")))?
        }
    };
    config.alpn_protocols = vec![match version {
        HttpVersion::Http1 => b"http/1.1".to_vec(),
        HttpVersion::Http2 => b"h2".to_vec(),
    }];
    Ok(config)
}

/// Reads a PEM file that holds at least one certificate.
pub fn read_certificates(
    path: &str,
    settings: &Settings<'_>,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let bytes = settings.read_file(path)?;
    let found: Vec<_> = CertificateDer::pem_slice_iter(&bytes)
        .collect::<Result<_, _>>()
        .map_err(|why| format!("{path}: {why}"))?;
    if found.is_empty() {
        return Err(format!("{path}: no certificate found"));
    }
    Ok(found)
}

/// Checks that the server has its certificate's private key, and verifies the certificate as configured.
#[derive(Debug)]
struct CustomVerifier {
    algorithms: WebPkiSupportedAlgorithms,
    /// Verifies the certificate against this name instead of the URL's host. With `None`, any certificate is accepted.
    named: Option<(Arc<WebPkiServerVerifier>, ServerName<'static>)>,
}

impl ServerCertVerifier for CustomVerifier {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.named {
            Some((verifier, name)) => verifier.verify_server_cert(cert, intermediates, name, ocsp, now),
            None => Ok(ServerCertVerified::assertion()),
        }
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
