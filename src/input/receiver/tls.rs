//! Server-side TLS.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio_rustls::TlsAcceptor;

use crate::config::{Diags, Settings};

/// The server's certificate and key.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerTlsSettings {
    /// PEM file with the certificate chain.
    pub certificate: String,
    /// PEM file with the private key.
    pub key: String,
}

/// Loads the certificate and key. Errors point to their location in the pipeline file.
pub(super) fn load(tls: &ServerTlsSettings, given: &Settings<'_>, diags: &mut Diags) -> Option<TlsAcceptor> {
    let mut report = |key: &str, why: String| {
        diags.error(given.range_at(&["tls", key]), why, "this", None);
    };
    let mut file = |key: &str, path: &str| match given.read_file(path) {
        Ok(bytes) => Some(bytes),
        Err(why) => {
            report(key, why);
            None
        }
    };
    let (certificate, key) = (file("certificate", &tls.certificate), file("key", &tls.key));
    let (certificate, key) = (certificate?, key?);
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&certificate).collect();
    let chain = match chain {
        Ok(chain) if !chain.is_empty() => chain,
        Ok(_) => {
            report("certificate", "the file contains no certificate".to_owned());
            return None;
        }
        Err(error) => {
            report("certificate", format!("not readable as PEM: {error}"));
            return None;
        }
    };
    let key = match PrivateKeyDer::from_pem_slice(&key) {
        Ok(key) => key,
        Err(error) => {
            report("key", format!("no private key can be read: {error}"));
            return None;
        }
    };
    let provider = Arc::new(crate::config::http_defaults::crypto_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map(|builder| builder.with_no_client_auth())
        .and_then(|builder| builder.with_single_cert(chain, key));
    match config {
        Ok(mut config) => {
            // gRPC clients refuse a server that does not announce HTTP/2.
            config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            Some(TlsAcceptor::from(Arc::new(config)))
        }
        Err(error) => {
            report("certificate", format!("invalid certificate or key: {error}"));
            None
        }
    }
}
