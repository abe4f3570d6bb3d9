//! Mail over SMTP. A connection that should be encrypted never falls back to plain text.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::ops::Range;
use std::sync::Arc;

use lettre::address::Envelope;
use lettre::message::header::{HeaderName, HeaderValue, To};
use lettre::message::{Mailbox, Mailboxes, SinglePart};
use lettre::transport::smtp::AsyncSmtpTransportBuilder;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};

use crate::alerts::notify::notification::Notification;
use crate::alerts::notify::settings::{EmailSettings, SmtpSecurity};
use crate::config::http_defaults::body_excerpt;
use crate::config::{Diags, Settings};
use crate::output::http_client::{ResponseSecrets, read_certificates};
use crate::output::network_sink::RequestError;

use super::blocking;

type SmtpTransport = AsyncSmtpTransport<Tokio1Executor>;

/// The port for SMTP inside TLS (RFC 8314).
pub const TLS_PORT: u16 = 465;

/// A checked mail server.
#[derive(Debug)]
pub struct MailServer {
    /// The settings as written.
    pub settings: EmailSettings,
    /// `HOST:PORT`.
    pub address: String,
    /// The encryption in effect.
    pub security: SmtpSecurity,
    from: Mailbox,
    hello: Option<ClientId>,
    transport: AsyncSmtpTransportBuilder,
}

impl MailServer {
    /// Checks the settings of a server without connecting.
    pub fn build(server: &EmailSettings, settings: &Settings<'_>, diags: &mut Diags) -> Option<MailServer> {
        let mut server = server.clone();
        server.username.take_if(|name| name.is_empty());
        let (security, port) = security_and_port(&server);
        if security == SmtpSecurity::None && server.username.is_some() {
            let help = Some("use starttls or tls".to_owned());
            diags.warning(settings.range_at(&["security"]), "the password is sent unencrypted", "here", help);
        }
        let from = parse_addresses(&server.from, settings.range_at(&["from"]), diags);
        let transport = transport(&server, settings).map_err(|(key, message, help)| {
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
            transport: transport.ok()?,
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

    fn send(&self, to: &[Mailbox], mail: &[u8]) -> Result<(), RequestError> {
        let to = to.iter().map(|mailbox| mailbox.email.clone()).collect();
        let envelope = Envelope::new(Some(self.from.email.clone()), to).map_err(invalid_mail)?;
        let request = async {
            let transport: SmtpTransport = self.transport.clone().hello_name(self.greeting().await).build();
            transport.send_raw(&envelope, mail).await
        };
        let Err(cause) = blocking::wait(&self.address, request)? else {
            return Ok(());
        };
        let mut secrets = ResponseSecrets::default();
        self.settings.password.iter().for_each(|password| secrets.add(&password.0));
        let excerpt = body_excerpt(secrets.mask(&cause.to_string()).as_bytes());
        let hint = remedy(&excerpt);
        let reason = format!("cannot send mail through {}: {excerpt}{hint}", self.address);
        Err(match cause.status().map(u16::from) {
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
    if error.contains("UnknownIssuer") {
        "; set `ca` to the server's CA certificate"
    } else if error.contains("InvalidContentType") || error.contains("STARTTLS") {
        "; check that `security` suits the port"
    } else if error.to_lowercase().contains("helo") {
        "; set `hello` to a name that the server accepts"
    } else {
        ""
    }
}

fn security_and_port(server: &EmailSettings) -> (SmtpSecurity, u16) {
    let security = server.security.unwrap_or(match server.smtp_port {
        Some(TLS_PORT) => SmtpSecurity::Tls,
        _ if server.username.is_some() || server.ca.is_some() => SmtpSecurity::Starttls,
        _ => SmtpSecurity::None,
    });
    let usual_port = match security {
        SmtpSecurity::Tls => TLS_PORT,
        SmtpSecurity::Starttls => 587,
        SmtpSecurity::None => 25,
    };
    (security, server.smtp_port.unwrap_or(usual_port))
}

/// Errors are (key, message, help).
fn transport(
    server: &EmailSettings,
    settings: &Settings<'_>,
) -> Result<AsyncSmtpTransportBuilder, (&'static str, String, &'static str)> {
    let host = &server.smtp_server;
    if host.parse::<IpAddr>().is_err() && !matches!(url::Host::parse(host), Ok(url::Host::Domain(_))) {
        return Err((
            "smtp_server",
            "invalid host name".to_owned(),
            "write only the host; the port is smtp_port",
        ));
    }
    let (security, port) = security_and_port(server);
    let tls = || {
        tls_parameters(server, settings)
            .map_err(|message| ("ca", message, "name a PEM file with certificates"))
    };
    let mut builder = SmtpTransport::builder_dangerous(host).port(port).tls(match security {
        SmtpSecurity::Starttls => Tls::Required(tls()?),
        SmtpSecurity::Tls => Tls::Wrapper(tls()?),
        SmtpSecurity::None => Tls::None,
    });
    if let Some(name) = &server.username {
        let Some(password) = server.password.as_ref().filter(|password| !password.0.is_empty()) else {
            return Err((
                "username",
                "a user name without a password".to_owned(),
                "write `password`, or set its variable",
            ));
        };
        builder = builder.credentials(Credentials::new(name.clone(), password.0.clone()));
    }
    Ok(builder)
}

fn tls_parameters(server: &EmailSettings, settings: &Settings<'_>) -> Result<TlsParameters, String> {
    let mut builder = TlsParameters::builder(server.smtp_server.clone());
    if let Some(path) = &server.ca {
        for der in read_certificates(path, settings)? {
            builder = builder.add_root_certificate(
                Certificate::from_der(der.to_vec()).map_err(|cause| cause.to_string())?,
            );
        }
    }
    builder.build().map_err(|cause| cause.to_string())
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
