//! Translates the hosts, TLS and SASL settings that inputs and outputs share.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use crate::base::config::document::Node;

use super::setting::Setting;
use super::tree::{flag, list, map, text};
use super::variables::split_list;

/// Translates `hosts`. `complete` receives each host as written and with the values of its variables.
pub(super) fn hosts(section: &Setting, complete: impl Fn(&str, &str) -> String) -> Option<Node> {
    let mut hosts = Vec::new();
    for item in section.require("hosts")?.written_items() {
        let value = item.resolved();
        // mcpp's variables cannot hold a list, so the hosts are written out.
        match split_list(value) {
            None => hosts.push(item.locate(text(complete(item.text(), value)))),
            Some(_) if value.contains('@') => {
                item.refuse("move the credentials from the list of hosts to `username` and `password`")
            }
            Some(each) => hosts.extend(each.into_iter().map(|host| item.locate(text(complete(host, host))))),
        }
    }
    Some(list(hosts))
}

/// The Elasticsearch address in an Elastic Cloud id: `NAME:` and Base64 of `HOST[:PORT]$ELASTICSEARCH[:PORT]$KIBANA`.
pub(super) fn cloud_endpoint(id: &Setting) -> Option<Node> {
    let decode = || {
        let encoded = id.resolved().rsplit(':').next()?.trim_end_matches('=');
        let decoded = String::from_utf8(STANDARD_NO_PAD.decode(encoded).ok()?).ok()?;
        let mut parts = decoded
            .split('$')
            .map(|part| part.split_once(':').map_or((part, None), |(name, port)| (name, Some(port))));
        let ((host, shared_port), (name, port)) = (parts.next()?, parts.next()?);
        Some(format!("https://{name}.{host}:{}", port.or(shared_port).unwrap_or("443")))
    };
    let endpoint = decode();
    if endpoint.is_none() {
        id.error("not an Elastic Cloud id", "copy the whole id from the deployment's page");
    }
    Some(list([id.locate(text(endpoint?))]))
}

/// The enabled `ssl` section, which Filebeat 1 calls `tls`.
pub(super) fn ssl(section: &Setting) -> Option<&Setting> {
    section.get("ssl").or_else(|| section.get("tls")).filter(|ssl| ssl.is_enabled())
}

/// The path of a PEM file.
pub(super) fn pem_path(setting: &Setting) -> Node {
    if setting.if_resolved().is_some_and(|text| text.contains("-----BEGIN")) {
        setting.refuse("save the PEM text in a file and give its path");
    }
    setting.to_text_node()
}

/// Reports the passphrase of a key that is not Kafka's.
pub(super) fn skip_passphrase(ssl: &Setting) {
    for passphrase in ["key_passphrase", "key_passphrase_path"].into_iter().filter_map(|key| ssl.get(key)) {
        passphrase.skip("mcpp reads an encrypted key only for Kafka; decrypt it with `openssl pkey -in FILE -out key.pem`");
    }
}

/// The `tls` settings of a source that listens.
pub(super) fn server_tls(ssl: &Setting) -> Node {
    skip_passphrase(ssl);
    map(["certificate", "key"].map(|key| (key, ssl.require(key).map(pem_path))))
}

/// The `tls` settings of a client other than Kafka's.
pub(super) fn client_tls(section: &Setting) -> Option<Node> {
    let ssl = ssl(section)?;
    skip_passphrase(ssl);
    Some(tls_settings(ssl, None))
}

fn tls_settings(ssl: &Setting, key_password: Option<Node>) -> Node {
    let authorities = ssl.items_at("certificate_authorities");
    if let Some(second) = authorities.get(1) {
        second.warn("only the first file of authorities is carried over", "concatenate the files");
    }
    let mode = ssl.get("verification_mode");
    if let Some(mode) = mode.filter(|mode| !matches!(mode.resolved(), "none" | "full" | "strict")) {
        mode.skip(
            "mcpp also verifies the host name; import the file and set `tls.server_name` if it differs",
        );
    }
    if let Some(pin) = ssl.get("ca_sha256") {
        pin.refuse("list only the pinned authority in `certificate_authorities`");
    }
    ssl.locate(map([
        ("ca", authorities.first().copied().map(pem_path)),
        ("cert", ssl.get("certificate").map(pem_path)),
        ("key", ssl.get("key").map(pem_path)),
        ("key_password", key_password),
        ("verify", mode.filter(|mode| mode.resolved() == "none").map(|_| flag(false))),
    ]))
}

/// The settings that the Kafka source and sink share.
pub(super) fn kafka(section: &Setting) -> Vec<(&'static str, Option<Node>)> {
    // librdkafka negotiates the protocol version.
    section.accept(&["version"]);
    let mechanisms = ["plain", "scram-sha-256", "scram-sha-512"].map(|name| (name, name));
    let sasl = section.text_node_at("username").map(|user| {
        let mechanism =
            section.get("sasl.mechanism").and_then(|name| name.choose(&mechanisms)).unwrap_or("plain");
        map([
            ("user", Some(user)),
            ("password", section.text_node_at("password")),
            ("mechanism", Some(text(mechanism))),
        ])
    });
    vec![
        ("brokers", hosts(section, |host, _| host.to_owned())),
        ("client_id", section.text_node_at("client_id")),
        ("tls", ssl(section).map(|ssl| tls_settings(ssl, ssl.text_node_at("key_passphrase")))),
        ("sasl", sasl),
    ]
}
