//! TLS configuration of a sink: trusted roots and client certificate.

use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};

use crate::base::config::{Diags, Settings};
use crate::base::net::private_key::parse_private_key;
use crate::base::net::tls::{ServerVerifier, TlsSettingNames, parse_certificates};

use super::HttpVersion;
use super::settings::TlsSettings;

/// The settings that remedies name.
pub(crate) const SETTING_NAMES: TlsSettingNames = TlsSettingNames {
    ca: "`tls.ca`",
    host: "the address or in `tls.server_name`",
    client: Some("`tls.cert` and `tls.key`"),
    plaintext: "use `http://` or another port",
};

/// The variable with which AWS's tools get further CA certificates.
const AWS_CA_BUNDLE: &str = "AWS_CA_BUNDLE";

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
    let mut verifier = ServerVerifier::default();
    match &tls.ca {
        Some(path) => {
            let certificates = read_certificates(path, settings).map_err(|why| ("ca", why))?;
            verifier.trust(certificates).map_err(|why| ("ca", format!("{path}: {why}")))?;
        }
        None => _ = verifier.trust_system(),
    }
    if tls.ca.is_none()
        && tls.trusts_aws_bundle
        && let Some(path) = std::env::var_os(AWS_CA_BUNDLE).filter(|path| !path.is_empty())
    {
        let unusable = |why: String| ("ca", format!("{AWS_CA_BUNDLE} names {}: {why}", path.display()));
        let pem = std::fs::read(&path).map_err(|cause| unusable(cause.to_string()))?;
        let certificates = parse_certificates(&pem).map_err(unusable)?;
        verifier.trust(certificates).map_err(|why| unusable(why.to_string()))?;
    }
    if let Some(name) = &tls.server_name {
        let invalid = |_| ("server_name", format!("'{name}' is not a valid server name"));
        verifier.name = Some(ServerName::try_from(name.clone()).map_err(invalid)?);
    }
    verifier.accepts_any = !tls.verify;
    let builder = verifier.into_config();
    let mut config = match (&tls.cert, &tls.key) {
        (None, None) => builder.with_no_client_auth(),
        (Some(_), None) => return Err(("cert", "a certificate without its key: write key:".to_owned())),
        (None, Some(_)) => return Err(("key", "a key without its certificate: write cert:".to_owned())),
        (Some(cert), Some(key)) => {
            let chain = read_certificates(cert, settings).map_err(|why| ("cert", why))?;
            let bytes = settings.read_file(key).map_err(|why| ("key", why))?;
            let private = parse_private_key(&bytes).map_err(|why| ("key", format!("{key}: {why}")))?;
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
    parse_certificates(&settings.read_file(path)?).map_err(|why| format!("{path}: {why}"))
}
