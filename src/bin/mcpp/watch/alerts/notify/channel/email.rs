//! Mail over SMTP. A connection that should be encrypted never falls back to plain text.
//!
//! Without any setting for encryption, it uses STARTTLS if the server offers it, and accepts any certificate: many relays
//! have a self-signed one, and an attacker who can forge it can also remove the offer.
//!
//! lettre takes no verifier. Its handshake therefore only proves that the server has the certificate's private key, and
//! the certificate is verified next, before credentials or mail are sent.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::ops::Range;
use std::sync::Arc;

use lettre::Message;
use lettre::address::Envelope;
use lettre::message::header::{HeaderName, HeaderValue, To};
use lettre::message::{Mailbox, Mailboxes, SinglePart};
use lettre::transport::smtp;
use lettre::transport::smtp::authentication::{Credentials, DEFAULT_MECHANISMS};
use lettre::transport::smtp::client::{AsyncSmtpConnection, CertificateStore, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::watch::alerts::notify::notification::Notification;
use crate::watch::alerts::notify::settings::{EmailSettings, SmtpSecurity};
use mcpp::base::config::http_defaults::body_excerpt;
use mcpp::base::config::{Diags, Settings};
use mcpp::base::net::http_server::BoxError;
use mcpp::base::net::tls::{ServerVerifier, TlsSettingNames, explain};
use mcpp::pipeline::sinks::shared::http_client::{ResponseSecrets, read_certificates};
use mcpp::pipeline::sinks::shared::network_sink::RequestError;

use super::blocking;

/// The settings that remedies for TLS errors name.
const TLS_SETTINGS: TlsSettingNames = TlsSettingNames {
    ca: "`ca`",
    host: "`smtp_server`",
    client: None,
    plaintext: "check that `security` suits the port",
};

/// Starts the error of an upgrade that no setting has asked for.
const BROKEN_OFFER: &str = "the server's offer of STARTTLS failed";

/// The port for SMTP inside TLS (RFC 8314).
pub const TLS_PORT: u16 = 465;

/// A checked mail server.
#[derive(Debug)]
pub struct MailServer {
    /// The settings as written.
    pub settings: EmailSettings,
    /// `HOST:PORT`.
    pub address: String,
    /// The encryption in effect. Without one, the server's offer decides.
    pub security: Option<SmtpSecurity>,
    from: Mailbox,
    hello: Option<ClientId>,
    verifier: ServerVerifier,
}

impl MailServer {
    /// Checks the settings of a server without connecting.
    pub fn build(server: &EmailSettings, settings: &Settings<'_>, diags: &mut Diags) -> Option<MailServer> {
        let mut server = server.clone();
        server.username.take_if(|name| name.is_empty());
        let (security, port) = security_and_port(&server);
        if security == Some(SmtpSecurity::None) && server.username.is_some() {
            let help = Some("use starttls or tls".to_owned());
            diags.warning(settings.range_at(&["security"]), "the password is sent unencrypted", "here", help);
        }
        let from = parse_addresses(&server.from, settings.range_at(&["from"]), diags);
        let verifier = check_connection(&server, settings).map_err(|(key, message, help)| {
            diags.error(settings.range_at(&[key]), message, "here", Some(help.to_owned()))
        });
        let hello = server.hello.as_deref().and_then(client_id);
        if server.hello.is_some() && hello.is_none() {
            let help = Some("write a domain name such as mcpp.example.com, or an IP address".to_owned());
            diags.error(settings.range_at(&["hello"]), "invalid name for the greeting", "here", help);
        }
        let host = &server.smtp_server;
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        Some(MailServer {
            settings: server,
            address,
            security,
            from: from?.into_single()?,
            hello,
            verifier: verifier.ok()?,
        })
    }

    /// A full domain name or an address literal, as strict servers demand (RFC 5321, 4.1.4).
    async fn greeting(&self) -> ClientId {
        let host = || {
            hostname::get()
                .ok()?
                .into_string()
                .ok()
                .filter(|name| name.contains('.') && !name.starts_with("localhost"))
        };
        if let Some(name) = self.hello.clone().or_else(|| client_id(&host()?)) {
            return name;
        }
        let local = tokio::net::lookup_host(&self.address).await.into_iter().flatten().find_map(|server| {
            let any: IpAddr =
                if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
            // Connecting a UDP socket selects the route and sends nothing.
            let socket = UdpSocket::bind((any, 0)).ok()?;
            socket.connect(server).ok()?;
            client_id(&socket.local_addr().ok()?.ip().to_string())
        });
        local.unwrap_or(ClientId::Ipv4(Ipv4Addr::LOCALHOST))
    }

    /// Connects, encrypts and logs in as configured.
    async fn connect(&self) -> Result<AsyncSmtpConnection, BoxError> {
        let (host, hello) = (&self.settings.smtp_server, self.greeting().await);
        let tls = TlsParameters::builder(host.clone())
            .certificate_store(CertificateStore::None)
            .dangerous_accept_invalid_certs(true)
            .dangerous_accept_invalid_hostnames(true)
            .build()?;
        let wrapper = (self.security == Some(SmtpSecurity::Tls)).then(|| tls.clone());
        let mut connection =
            AsyncSmtpConnection::connect_tokio1(&self.address, None, &hello, wrapper, None).await?;
        match self.security {
            Some(SmtpSecurity::Starttls) => connection.starttls(tls, &hello).await?,
            None if connection.can_starttls() => {
                connection.starttls(tls, &hello).await.map_err(|cause| format!("{BROKEN_OFFER}: {cause}"))?;
            }
            Some(SmtpSecurity::Tls | SmtpSecurity::None) | None => {}
        }
        if is_verified(self.security) {
            let chain: Vec<_> =
                connection.certificate_chain()?.into_iter().map(CertificateDer::from).collect();
            let (own, intermediates) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
            let name = ServerName::try_from(host.as_str())?;
            self.verifier.verify_server_cert(own, intermediates, &name, &[], UnixTime::now())?;
        }
        if let (Some(name), Some(password)) = (&self.settings.username, &self.settings.password) {
            connection.auth(DEFAULT_MECHANISMS, &Credentials::new(name.clone(), password.0.clone())).await?;
        }
        Ok(connection)
    }

    fn send(&self, to: &[Mailbox], mail: &[u8]) -> Result<(), RequestError> {
        let to = to.iter().map(|mailbox| mailbox.email.clone()).collect();
        let envelope = Envelope::new(Some(self.from.email.clone()), to).map_err(invalid_mail)?;
        let request = async {
            let mut connection = self.connect().await?;
            connection.send(&envelope, mail).await?;
            connection.abort().await;
            Ok::<(), BoxError>(())
        };
        let Err(cause) = blocking::wait(&self.address, request)? else {
            return Ok(());
        };
        let mut secrets = ResponseSecrets::default();
        self.settings.password.iter().for_each(|password| secrets.add(&password.0));
        let why = explain(&*cause, TLS_SETTINGS).unwrap_or_else(|| {
            let excerpt = body_excerpt(secrets.mask(&cause.to_string()).as_bytes());
            format!("{excerpt}{}", remedy(&excerpt))
        });
        let reason = format!("cannot send mail through {}: {why}", self.address);
        Err(match cause.downcast_ref().and_then(smtp::Error::status).map(u16::from) {
            // A mailbox or the content was refused (RFC 5321, 4.2.2).
            status @ Some(550..=554) => RequestError::Rejected { status, reason },
            Some(500..) => RequestError::Denied { reason },
            _ => RequestError::Retryable { reason, after: None },
        })
    }
}

/// Parses a domain name, or an IP address with or without brackets.
fn client_id(text: &str) -> Option<ClientId> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let is_label =
        |label: &str| !label.is_empty() && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    match text.trim_matches(['[', ']']).trim_start_matches("IPv6:").parse() {
        Ok(IpAddr::V4(address)) => Some(ClientId::Ipv4(address)),
        Ok(IpAddr::V6(address)) => Some(ClientId::Ipv6(address)),
        Err(_) => text.split('.').all(is_label).then(|| ClientId::Domain(text.to_owned())),
    }
}

/// The setting to change for an error that does not explain itself.
fn remedy(error: &str) -> &'static str {
    if error.starts_with(BROKEN_OFFER) {
        "; repair the server's TLS, or set `security: none` to send unencrypted"
    } else if error.contains("STARTTLS") {
        "; check that `security` suits the port"
    } else if error.to_lowercase().contains("helo") {
        "; set `hello` to a name that the server accepts"
    } else {
        ""
    }
}

fn security_and_port(server: &EmailSettings) -> (Option<SmtpSecurity>, u16) {
    let security = server.security.or(match server.smtp_port {
        Some(TLS_PORT) => Some(SmtpSecurity::Tls),
        _ if server.username.is_some() || server.ca.is_some() => Some(SmtpSecurity::Starttls),
        _ => None,
    });
    let usual_port = match security {
        Some(SmtpSecurity::Tls) => TLS_PORT,
        Some(SmtpSecurity::Starttls) => 587,
        Some(SmtpSecurity::None) | None => 25,
    };
    (security, server.smtp_port.unwrap_or(usual_port))
}

/// Whether the server must have a trusted certificate.
fn is_verified(security: Option<SmtpSecurity>) -> bool {
    matches!(security, Some(SmtpSecurity::Starttls | SmtpSecurity::Tls))
}

/// Checks the host and the credentials, and loads the trusted certificates. Errors are (key, message, help).
fn check_connection(
    server: &EmailSettings,
    settings: &Settings<'_>,
) -> Result<ServerVerifier, (&'static str, String, &'static str)> {
    let host = &server.smtp_server;
    if host.parse::<IpAddr>().is_err() && !matches!(url::Host::parse(host), Ok(url::Host::Domain(_))) {
        return Err((
            "smtp_server",
            "invalid host name".to_owned(),
            "write only the host; the port is smtp_port",
        ));
    }
    let mut verifier = ServerVerifier::default();
    if is_verified(security_and_port(server).0) {
        verifier.trust_system();
        if let Some(path) = &server.ca {
            let invalid = |message| ("ca", message, "name a PEM file with certificates");
            let certificates = read_certificates(path, settings).map_err(invalid)?;
            verifier.trust(certificates).map_err(|cause| invalid(cause.to_string()))?;
        }
    }
    if server.username.is_some() && server.password.as_ref().is_none_or(|password| password.0.is_empty()) {
        return Err((
            "username",
            "a user name without a password".to_owned(),
            "write `password`, or set its variable",
        ));
    }
    Ok(verifier)
}

fn parse_addresses(text: &str, range: Range<usize>, diags: &mut Diags) -> Option<Mailboxes> {
    let addresses = text.trim().parse::<Mailboxes>().ok().filter(|all| all.iter().next().is_some());
    if addresses.is_none() {
        let help = Some("write name@example.com, with commas between addresses".to_owned());
        diags.error(range, "expected a mail address", "not an address", help);
    }
    addresses
}

fn invalid_mail(cause: lettre::error::Error) -> RequestError {
    RequestError::Rejected { status: None, reason: format!("cannot compose the mail: {cause}") }
}

/// Recipients and their mail server.
pub struct Email {
    /// The server.
    pub server: Arc<MailServer>,
    /// At least one recipient.
    pub to: Vec<Mailbox>,
}

impl Email {
    /// Checks the recipients, which are written at `range`.
    pub fn build(
        server: Arc<MailServer>,
        to: &[String],
        range: Range<usize>,
        diags: &mut Diags,
    ) -> Option<Email> {
        Some(Email { server, to: parse_addresses(&to.join(", "), range, diags)?.into() })
    }

    /// Sends one mail to all recipients that the server accepts.
    pub fn send(&self, notification: &Notification) -> Result<(), RequestError> {
        let mail = self.compose(notification).map_err(invalid_mail)?.formatted();
        let mut result = self.server.send(&self.to, &mail);
        if self.to.len() == 1 || !matches!(result, Err(RequestError::Rejected { .. })) {
            return result;
        }
        // One closed mailbox aborts the transaction for all recipients.
        for recipient in &self.to {
            match self.server.send(std::slice::from_ref(recipient), &mail) {
                Ok(()) => result = Ok(()),
                Err(cause @ RequestError::Rejected { .. }) => {
                    tracing::error!(%recipient, %cause, "skipping a recipient")
                }
                Err(cause) => return Err(cause),
            }
        }
        result
    }

    fn compose(&self, notification: &Notification) -> Result<Message, lettre::error::Error> {
        let from = &self.server.from;
        let builder = Message::builder()
            .from(from.clone())
            // Mail clients would decode `=?…?=` in log text (RFC 2047).
            .subject(notification.title().replace("=?", "= ?"))
            .message_id(Some(format!("<mcpp-{}@{}>", notification.id(), from.email.domain())))
            // Suppresses out-of-office replies (RFC 3834).
            .raw_header(HeaderValue::new(
                HeaderName::new_from_ascii_str("Auto-Submitted"),
                "auto-generated".to_owned(),
            ));
        builder
            .mailbox(To::from(Mailboxes::from(self.to.clone())))
            .singlepart(SinglePart::plain(notification.text()))
    }
}
