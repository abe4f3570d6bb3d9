use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use super::*;
use crate::dashboard::web::sign_outs::SignOuts;
use crate::dashboard::web::{PageHost, WebServer};
use crate::watch::fleet::snapshot::scope::FleetScope;
use mcpp::base::config::web::Permission;
use mcpp::base::event::DAY;
use mcpp::base::net::web_config::WebConfig;

const TOKEN: &str = "0123456789abcdef";

/// Serves no engine, and returns the address.
fn serve(allow: Vec<Permission>) -> (WebServer, String) {
    let config = WebConfig {
        listen: ([127, 0, 0, 1], 0).into(),
        token: Some(TOKEN.into()),
        allow,
        ..WebConfig::default()
    };
    let server = WebServer::start(config, FleetScope::default(), PageHost::Command).unwrap();
    let address = server.address.trim_start_matches("http://").trim_end_matches('/').to_owned();
    (server, address)
}

/// Sends a valid request with some headers replaced, or removed by an empty value.
fn status(address: &str, method: &str, path: &str, changes: &[(&str, &str)]) -> u16 {
    let (origin, bearer) = (format!("http://{address}"), format!("Bearer {TOKEN}"));
    let valid = [
        ("Host", address),
        ("Origin", &origin),
        ("Authorization", &bearer),
        ("Content-Type", "application/json"),
    ];
    let mut headers = std::collections::BTreeMap::from_iter(valid.iter().chain(changes).copied());
    headers.retain(|_, value| !value.is_empty());
    let headers = String::from_iter(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .write_all(format!("{method} {path} HTTP/1.1\r\n{headers}Content-Length: 2\r\n\r\n{{}}").as_bytes())
        .unwrap();
    BufReader::new(stream).lines().next().unwrap().unwrap()[9..12].parse().unwrap()
}

#[test]
fn every_route_checks_the_host_the_origin_the_token_and_the_key() {
    let (_server, address) = serve(vec![Permission::Silence, Permission::Restart]);
    let (_viewing, viewing) = serve(Vec::new());
    for (method, pattern, route) in ROUTES {
        let path = pattern.replace("KEY", "..%2Finfo");
        let expect = |expected: u16, changes: &[(&str, &str)]| {
            assert_eq!(status(&address, method, &path, changes), expected, "{method} {path} {changes:?}");
        };
        for host in ["attacker.example", "127.0.0.1.attacker.example", "intranet", ""] {
            expect(421, &[("Host", host)]);
        }
        for origin in ["http://attacker.example", "http://127.0.0.1:1", "http://127.0.0.1", "null"] {
            expect(403, &[("Origin", origin)]);
        }
        for token in ["", "Bearer", "Bearer 0123456789abcdeg"] {
            expect(
                if matches!(route, Route::Page | Route::Logout) { 200 } else { 401 },
                &[("Authorization", token)],
            );
        }
        if matches!(method, "POST" | "DELETE") {
            expect(415, &[("Content-Type", "text/plain")]);
            expect(403, &[("Origin", ""), ("Authorization", "")]);
        } else {
            expect(if path == "/" { 200 } else { 403 }, &[("Origin", ""), ("Sec-Fetch-Site", "same-site")]);
        }
        let is_change = matches!(route, Route::Container(_) | Route::Silence | Route::EndSilence);
        if is_change || pattern.contains("KEY") {
            expect(404, &[("Origin", "")]);
        }
        assert_eq!(status(&viewing, method, &path, &[]) == 403, is_change, "{method} {path}");
    }
}

fn head(headers: &[(&str, &str)]) -> Parts {
    let request = hyper::Request::get("/api/session").header("host", "localhost");
    headers
        .iter()
        .fold(request, |request, (name, value)| request.header(*name, *value))
        .body(())
        .unwrap()
        .into_parts()
        .0
}

#[test]
fn a_sign_out_ends_only_its_session_and_outlives_the_process() {
    let dir = tempfile::tempdir().unwrap();
    let access = || Access::new(WebConfig::default(), TOKEN, SignOuts::new(Some(dir.path())));
    let requests = [0, 1].map(|now| {
        let cookie = access().start_session(TOKEN, &head(&[]), now).unwrap();
        head(&[("cookie", cookie.split_once(';').unwrap().0)])
    });

    access().end_session(&requests[0], DAY);
    assert_eq!(
        requests.map(|request| access().check([127, 0, 0, 1].into(), &request, DAY).is_ok()),
        [false, true]
    );
}

#[test]
fn a_session_outlives_the_process_but_not_its_token_or_its_month() {
    let access = |token| Access::new(WebConfig::default(), token, SignOuts::default());
    let cookie = access(TOKEN).start_session(TOKEN, &head(&[("origin", "https://localhost")]), 0).unwrap();
    let (session, attributes) = cookie.split_once(';').unwrap();
    assert!(attributes.ends_with("HttpOnly; SameSite=Strict; Secure") && !session.contains(TOKEN));
    let accepts = |token, session: &str, days: i64| {
        access(token)
            .check([127, 0, 0, 1].into(), &head(&[("cookie", &format!("a=b; {session}"))]), days * DAY)
            .is_ok()
    };
    assert!(accepts(TOKEN, session, 29));
    assert!(!accepts(TOKEN, session, 30));
    assert!(!accepts("another token of the same page", session, 0));
    assert!(!accepts(TOKEN, &session.replace('=', "=1"), 0));
}

#[test]
fn only_a_trusted_proxy_names_a_user() {
    let config = WebConfig {
        trusted_proxies: vec!["10.0.0.0/24".parse().unwrap()],
        user_header: "x-user".parse().ok(),
        url: "https://ops.example.com/mcpp/".parse().ok(),
        ..WebConfig::default()
    };
    let access = Access::new(config, TOKEN, SignOuts::default());
    let check = |peer: &str, user, origin| {
        let head = head(&[("x-user", user), ("origin", origin), ("x-forwarded-for", "10.0.0.7")]);
        access.check(peer.parse().unwrap(), &head, 0).map_err(|problem| problem.status.as_u16())
    };
    assert_eq!(check("::ffff:10.0.0.7", "ops", "https://ops.example.com"), Ok(Caller::Named("ops".into())));
    assert_eq!(check("10.0.0.7", "ops", "http://ops.example.com"), Err(403));
    assert_eq!(check("10.0.0.7", "", "https://ops.example.com"), Err(401));
    assert_eq!(check("127.0.0.1", "ops", "https://ops.example.com"), Err(401));
}

#[test]
fn a_proxy_may_keep_or_strip_only_the_path_of_the_address() {
    for base in ["/logs", "/api", "/a/api/b"] {
        let url = format!("https://ops.example.com{base}/").parse().ok();
        let access = Access::new(WebConfig { url, ..WebConfig::default() }, TOKEN, SignOuts::default());
        for (_, route, _) in ROUTES {
            for prefix in [base, "", "/"] {
                assert_eq!(access.own_path(&format!("{prefix}{route}")), route);
            }
        }
        assert_eq!(access.own_path(base), "/");
    }

    let (_server, address) = serve(Vec::new());
    for path in ["/other/", "/other/api/session"] {
        assert_eq!(status(&address, "GET", path, &[("Authorization", "")]), 404);
    }
}
