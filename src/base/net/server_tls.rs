//! Server-side TLS.

use std::sync::Arc;

use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;

use super::private_key::parse_private_key;
use super::tls::parse_certificates;
use crate::base::config::http_defaults::crypto_provider;
use crate::base::config::renewal::Renewable;
use crate::base::config::server_tls::ServerTlsSettings;
use crate::base::config::{Diags, Settings};

/// Presents the newest certificate to each new connection.
#[derive(Debug)]
struct NewestCertificate(Renewable<CertifiedKey>);

impl ResolvesServerCert for NewestCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current())
    }
}

/// Builds an acceptor from [`ServerTlsSettings`]. Errors point to their location in the pipeline file.
pub fn acceptor(given: &Settings<'_>, diags: &mut Diags) -> Option<TlsAcceptor> {
    let certificate = NewestCertificate(Renewable::build(given, diags, load)?);
    let mut config = ServerConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("ring supports TLS 1.2 and 1.3")
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(certificate));
    // gRPC clients refuse a server that does not announce HTTP/2.
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // A sender of syslog never reads. Unread tickets would turn its close into a reset, which discards its last lines.
    config.send_tls13_tickets = 0;
    Some(TlsAcceptor::from(Arc::new(config)))
}

fn load(given: &Settings<'_>, diags: &mut Diags) -> Option<CertifiedKey> {
    let tls: ServerTlsSettings = given.read(diags)?;
    let mut report = |key: &str, why: String| {
        diags.error(given.range_at(&[key]), why, "this", None);
    };
    let mut file = |key: &str, path: &str| given.read_file(path).map_err(|why| report(key, why)).ok();
    let (certificate, key) = (file("certificate", &tls.certificate), file("key", &tls.key));
    let (certificate, key) = (certificate?, key?);
    let chain = parse_certificates(&certificate).map_err(|why| report("certificate", why)).ok()?;
    let key = parse_private_key(&key).map_err(|why| report("key", why.to_string())).ok()?;
    let pair = CertifiedKey::from_der(chain, key, &crypto_provider());
    pair.map_err(|error| report("certificate", format!("invalid certificate or key: {error}"))).ok()
}
