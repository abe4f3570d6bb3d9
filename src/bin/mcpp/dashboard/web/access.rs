//! Decides which requests reach the routes, and in whose name.
//!
//! * `Host` must not be a name that a stranger's DNS could point here.
//! * A browser's request to the API must come from the page itself, so another port of the same host is foreign.
//! * A session is its expiry, signed with the token. Sessions therefore outlive a restart, and end with the token or a sign-out.

use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{StatusCode, header};
use ring::hmac;
use ring::rand::SystemRandom;

use super::problem::Problem;
use super::sign_outs::SignOuts;
use mcpp::base::event::{DAY, Nanos, SECOND};
use mcpp::base::net::host::{is_loopback, parse_address, requested_host};
use mcpp::base::net::web_config::{MIN_TOKEN_CHARS, WebConfig};
use mcpp::base::text::human::blank_controls;
use mcpp::pipeline::checkpoint::data_dir::create_private_dir;

const TOKEN_FILE: &str = "web-token";

/// The random token of a data directory.
pub(crate) struct StoredToken {
    pub(crate) text: String,
    /// The absolute path of its file.
    pub(crate) path: PathBuf,
}

const SESSION_LIFETIME: Nanos = 30 * DAY;

/// Reads the data directory's token, and creates it at the first start.
pub(super) fn stored_token(data_dir: Option<&Path>) -> io::Result<StoredToken> {
    let dir = data_dir.ok_or_else(|| io::Error::other("HOME is not set"))?;
    let path = std::path::absolute(dir.join(TOKEN_FILE))?;
    let read = || {
        if !path.try_exists()? {
            create_private_dir(dir)?;
            let random =
                ring::rand::generate(&SystemRandom::new()).map_err(|_| io::Error::other("no randomness"))?;
            // Only its owner can read a temporary file.
            let mut file = tempfile::NamedTempFile::new_in(dir)?;
            writeln!(file, "{:032x}", u128::from_le_bytes(random.expose()))?;
            file.as_file().sync_all()?;
            // Another process may have been quicker.
            drop(file.persist_noclobber(&path));
        }
        let token = std::fs::read_to_string(&path)?.trim().to_owned();
        if token.chars().count() < MIN_TOKEN_CHARS {
            return Err(io::Error::other("the token is too short, so remove the file"));
        }
        Ok(token)
    };
    let text = read().map_err(|cause| io::Error::other(format!("{}: {cause}", path.display())))?;
    Ok(StoredToken { text, path })
}

/// The sender of an accepted request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Caller {
    /// May load the page, and sign in and out.
    Anonymous,
    TokenHolder,
    /// Signed in by a trusted proxy.
    Named(String),
}

/// The rules of one server.
pub(super) struct Access {
    pub(super) config: WebConfig,
    key: hmac::Key,
    /// Tokens are compared by their signatures, in constant time.
    token_tag: hmac::Tag,
    /// Differs by token, because browsers share cookies between the ports of a host.
    cookie_name: String,
    sign_outs: SignOuts,
}

fn header_text(head: &Parts, name: impl header::AsHeaderName) -> Option<&str> {
    Some(str::from_utf8(head.headers.get(name)?.as_bytes()).unwrap_or_default())
}

impl Access {
    pub(super) fn new(config: WebConfig, token: &str, sign_outs: SignOuts) -> Access {
        let key = hmac::Key::new(hmac::HMAC_SHA256, token.as_bytes());
        let cookie_name = format!("mcpp_{}", BASE64.encode(&hmac::sign(&key, b"cookie").as_ref()[..3]));
        Access { config, token_tag: hmac::sign(&key, token.as_bytes()), key, cookie_name, sign_outs }
    }

    /// The one check of every request.
    pub(super) fn check(&self, peer: IpAddr, head: &Parts, now: Nanos) -> Result<Caller, Problem> {
        let host = requested_host(head).and_then(|value| Authority::try_from(value.as_bytes()).ok());
        let Some(host) = host.filter(|host| self.is_own_host(host.host())) else {
            let problem =
                Problem::new(StatusCode::MISDIRECTED_REQUEST, "the dashboard does not have this host name");
            return Err(problem.with_help("add it with --allow-host or web.allow_host, or set web.url"));
        };
        let path = self.own_path(head.uri.path());
        let is_change = !head.method.is_safe();
        if path != "/" && !path.starts_with("/api/") {
            let problem = Problem::new(StatusCode::NOT_FOUND, "the dashboard does not have this path");
            return Err(
                problem.with_help("if a proxy passes its path on, set web.url to the page's whole address")
            );
        }

        let bearer = header_text(head, header::AUTHORIZATION).and_then(|text| text.split_once(' '));
        let is_script = bearer
            .is_some_and(|(scheme, token)| scheme.eq_ignore_ascii_case("bearer") && self.is_token(token));
        let is_own = match header_text(head, header::ORIGIN) {
            Some(origin) => self.is_own_origin(origin, &host),
            None if is_change => is_script,
            // A foreign page cannot read the response to a search, but could time it.
            None => {
                path == "/"
                    || !matches!(header_text(head, "sec-fetch-site"), Some("cross-site" | "same-site"))
            }
        };
        if !is_own {
            let problem =
                Problem::new(StatusCode::FORBIDDEN, "the request does not come from the dashboard's page");
            return Err(problem.with_help("behind a proxy, set web.url to the page's address"));
        }
        let caller = match self.named_user(peer, head) {
            Some(name) => Caller::Named(name),
            None if is_script || !self.sessions(head, now).is_empty() => Caller::TokenHolder,
            None if matches!(path, "/" | "/api/login" | "/api/logout") => Caller::Anonymous,
            None => return Err(unauthorized("the request has no valid token or session")),
        };
        let media_type = header_text(head, header::CONTENT_TYPE).and_then(|text| text.split(';').next());
        if is_change && !media_type.is_some_and(|name| name.trim().eq_ignore_ascii_case("application/json")) {
            let problem = Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "a change needs a body of JSON");
            return Err(problem.with_help("send Content-Type: application/json"));
        }
        Ok(caller)
    }

    /// Removes the path of `web.url`, which a proxy may or may not have removed.
    ///
    /// No other prefix is accepted, because it would bypass a proxy's rules for paths.
    pub(super) fn own_path<'a>(&self, path: &'a str) -> &'a str {
        let base = self.config.url.as_ref().map_or("", |url| url.path().trim_end_matches('/'));
        // A proxy that replaces `/logs` by `/` doubles the slash.
        let undoubled = path.strip_prefix('/').filter(|rest| rest.starts_with('/') && !base.is_empty());
        match path.strip_prefix(base).or(undoubled) {
            Some("" | "/") => "/",
            Some(rest) if rest.starts_with("/api/") => rest,
            _ => path,
        }
    }

    fn is_own_host(&self, host: &str) -> bool {
        let of_url = self.config.url.as_ref().and_then(|url| url.host_str());
        let mut allowed = self.config.allow_host.iter().map(Authority::host).chain(of_url);
        is_loopback(host)
            || parse_address(host).is_some()
            || allowed.any(|name| name.eq_ignore_ascii_case(host))
    }

    /// A proxy may have ended TLS, or replaced `Host`.
    fn is_own_origin(&self, origin: &str, host: &Authority) -> bool {
        let url = self.config.url.as_ref();
        let needs_tls = self.config.tls.is_some()
            || url.is_some_and(|url| url.scheme() == "https" && url.authority() == host.as_str());
        let authority =
            origin.strip_prefix("https://").or(origin.strip_prefix("http://").filter(|_| !needs_tls));
        authority.is_some_and(|authority| host == authority)
            || url.is_some_and(|url| url.origin().ascii_serialization() == origin)
    }

    fn named_user(&self, peer: IpAddr, head: &Parts) -> Option<String> {
        self.config.trusted_proxies.iter().find(|network| network.contains(&peer.to_canonical()))?;
        // A proxy that appends its header leaves a client's own in front.
        let value = head.headers.get_all(self.config.user_header.as_ref()?).iter().next_back()?;
        Some(blank_controls(String::from_utf8_lossy(value.as_bytes()).trim())).filter(|name| !name.is_empty())
    }

    fn is_token(&self, text: &str) -> bool {
        hmac::verify(&self.key, text.trim().as_bytes(), self.token_tag.as_ref()).is_ok()
    }

    /// The expiry of each valid session in a request's cookies.
    fn sessions(&self, head: &Parts, now: Nanos) -> Vec<Nanos> {
        let expiry_of = |cookie: &[u8]| {
            let value =
                str::from_utf8(cookie).ok()?.trim().strip_prefix(&self.cookie_name)?.strip_prefix('=')?;
            let (expiry, signature) = value.split_once('.')?;
            hmac::verify(&self.key, expiry.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
            expiry.parse::<Nanos>().ok()
        };
        let lists = head.headers.get_all(header::COOKIE).iter();
        lists
            .flat_map(|list| list.as_bytes().split(|byte| *byte == b';'))
            .filter_map(expiry_of)
            .filter(|expiry| *expiry > now && !self.sign_outs.has(*expiry))
            .collect()
    }

    /// Trades the token for the value of `Set-Cookie`.
    pub(super) fn start_session(&self, token: &str, head: &Parts, now: Nanos) -> Result<String, Problem> {
        if !self.is_token(token) {
            return Err(unauthorized("this is not the dashboard's token"));
        }
        let expiry = (now + SESSION_LIFETIME).to_string();
        let signature = BASE64.encode(hmac::sign(&self.key, expiry.as_bytes()));
        Ok(self.cookie(&format!("{expiry}.{signature}"), SESSION_LIFETIME, head))
    }

    /// Ends the request's session, and returns the value of `Set-Cookie` that removes it from the browser.
    pub(super) fn end_session(&self, head: &Parts, now: Nanos) -> String {
        for expiry in self.sessions(head, now) {
            self.sign_outs.add(expiry, now);
        }
        self.cookie("", 0, head)
    }

    /// Completes when the request's session is ended.
    pub(super) fn wait_for_sign_out(
        &self,
        head: &Parts,
        now: Nanos,
    ) -> impl Future<Output = ()> + Send + use<> {
        self.sign_outs.wait_for(self.sessions(head, now))
    }

    /// Without `Path`, a cookie applies to the API's directory under any base path.
    fn cookie(&self, value: &str, lifetime: Nanos, head: &Parts) -> String {
        let is_https = header_text(head, header::ORIGIN).is_some_and(|origin| origin.starts_with("https:"));
        let secure = if is_https || self.config.tls.is_some() { "; Secure" } else { "" };
        format!(
            "{}={value}; Max-Age={}; HttpOnly; SameSite=Strict{secure}",
            self.cookie_name,
            lifetime / SECOND
        )
    }
}

fn unauthorized(error: &str) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, error).with_help(format!(
        "add #token=TOKEN to the page's address; the token is web.token, or in {TOKEN_FILE} in the data directory"
    ))
}
