use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::*;
use crate::base::config::document::{self, Node};

fn node(text: &str) -> Node {
    document::parse(text, 0, &mut Diags::default()).unwrap()
}

fn reply(status: u16, headers: &[(&str, &str)], body: &str) -> HttpResponse {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        map.insert(HeaderName::from_bytes(name.as_bytes()).unwrap(), HeaderValue::from_str(value).unwrap());
    }
    let status = StatusCode::from_u16(status).unwrap();
    HttpResponse {
        status,
        headers: map,
        body: Bytes::copy_from_slice(body.as_bytes()),
        ..HttpResponse::default()
    }
}

#[test]
fn status_maps_to_the_right_error() {
    let name = |status: u16| match reply(status, &[], "said").check("http://a") {
        Ok(()) => "ok",
        Err(RequestError::Retryable { .. } | RequestError::ServerError { .. }) => "later",
        Err(RequestError::Denied { .. }) => "denied",
        Err(RequestError::TooLarge { .. }) => "too large",
        Err(RequestError::Rejected { status: reported, .. }) => {
            assert_eq!(reported, Some(status));
            "refused"
        }
    };
    for (means, all) in [
        ("ok", &[200, 201, 202, 204][..]),
        ("later", &[408, 425, 429, 500, 502, 503, 504, 507, 599]),
        ("denied", &[301, 302, 307, 308, 401, 402, 403, 404, 405, 406, 407, 410, 411, 415, 421, 426, 451]),
        ("too large", &[413]),
        ("refused", &[400, 409, 412, 422, 431]),
    ] {
        for status in all {
            assert_eq!(name(*status), means, "{status}");
        }
    }
}

#[test]
fn aws_throttling_with_status_400_is_retried_but_a_quoted_event_is_not() {
    for (headers, body, is_retried) in [
        (&[("x-amzn-errortype", "ThrottlingException:http://internal")][..], "", true),
        (&[], r#"{"__type":"com.amazon#ProvisionedThroughputExceededException"}"#, true),
        (&[], "<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>", true),
        (&[], r#"{"error":"cannot parse: ThrottlingException <Code>SlowDown</Code>"}"#, false),
    ] {
        let result = reply(400, headers, body).check("http://a");
        assert_eq!(matches!(result, Err(RequestError::Retryable { .. })), is_retried, "{body}");
    }
}

#[test]
fn retry_after_accepts_seconds_or_a_date() {
    let now = UNIX_EPOCH + Duration::from_secs(1_445_412_470);
    let after = |text: &str| response::retry_after(&reply(429, &[("retry-after", text)], "").headers, now);
    assert_eq!(after("7"), Some(Duration::from_secs(7)));
    assert_eq!(after("Wed, 21 Oct 2015 07:28:00 GMT"), Some(Duration::from_secs(10)));
    assert_eq!(after("Fri, 21 Oct 2005 07:28:00 GMT"), Some(Duration::ZERO));
    assert_eq!(after("99999999999"), Some(Duration::from_secs(3600)));
    assert_eq!(after("soon"), None);
    assert!(now < SystemTime::now());
}

#[test]
fn body_excerpt_is_short_and_on_one_line() {
    let Err(RequestError::Rejected { reason, .. }) = reply(400, &[], "bad\n\x1b[31mline").check("http://a/b")
    else {
        panic!("400 is a refusal")
    };
    assert_eq!(reason, "http://a/b answered 400 Bad Request: bad  [31mline");
    assert_eq!(reply(400, &[], &"é".repeat(1000)).body_excerpt(), format!("{}…", "é".repeat(250)));
    let moved = reply(302, &[("location", "https://u:secret@b/c?token=secret")], "").check("http://a");
    let Err(RequestError::Denied { reason }) = moved else { panic!("302 is denied") };
    assert_eq!(reason, "http://a answered 302 Found to https://b/c; redirects are not followed");
    let moved = reply(302, &[("location", "/login?token=secret")], "").check("http://a");
    let Err(RequestError::Denied { reason }) = moved else { panic!("302 is denied") };
    assert_eq!(reason, "http://a answered 302 Found to /login; redirects are not followed");
}

#[test]
fn status_415_names_the_setting_to_change() {
    for (headers, compression, part) in [
        (
            &[("accept-encoding", "gzip, br")][..],
            Compression::Zstd,
            "does not accept zstd, only gzip, br; change the setting `compression`",
        ),
        (&[], Compression::Gzip, "set `compression: none`, or change the setting `format`"),
        (&[], Compression::None, "this body format; change the setting `format`"),
    ] {
        let Err(RequestError::Denied { reason }) =
            reply(415, headers, "").check_with_format_hint("http://a", compression, "format")
        else {
            panic!("415 is denied")
        };
        assert!(
            reason.starts_with("http://a answered 415 Unsupported Media Type; ") && reason.ends_with(part),
            "{reason}"
        );
    }
}

#[test]
fn echoed_secrets_are_masked() {
    // All bytes of a variable's value map to one location.
    let (text, value) = (
        "url: 'http://me:passw%20rd@h/${T}/in?v=1&sig=0123'\nheaders: { X-Team: '${T}/{team}', X-Key: 'literal {n}' }",
        "va+l",
    );
    let mut node = node(text);
    let mut diags = Diags::default();
    let mut known = crate::base::config::expand::Secrets::default();
    crate::base::config::expand::expand(
        &mut node,
        std::path::Path::new("."),
        &|name| (name == "T").then(|| value.to_owned()),
        &mut known,
        &mut diags,
    );
    let given = Settings { node: &node, dir: std::path::Path::new(".") };
    let connection = serde_json::from_str(r#"{"auth": {"api_key": "id:apik"}}"#).unwrap();
    let mut client = HttpClient::from_settings(&connection, &given, &mut diags).unwrap();
    let setting = |path: &[&str]| {
        let node = path.iter().fold(&node, |node, key| node.get(key).unwrap());
        node.to_json().as_str().unwrap().to_owned()
    };
    client.use_endpoint(&EndpointAddress::parse(&setting(&["url"]), 0..1, &mut diags).unwrap());
    for name in ["X-Team", "X-Key"] {
        client.mask_header(name, &setting(&["headers", name]), &given);
    }
    assert!(!diags.has_errors(), "{:?}", diags.findings);
    let url = setting(&["url"]);
    client.mask_path(&url, &given, &["url"]);
    assert_eq!(client.display_url(&Url::parse(&url).unwrap()), "http://h/***/in");
    for (output, shown) in [
        ("who is va+l/ops?", "who is ***/ops?"),
        ("/va%2Bl", "/***"),
        ("key literal 7", "key *** 7"),
        ("passw rd passw%20rd", "*** ***"),
        ("sig 0123, v 1", "sig ***, v 1"),
        ("id:apik, aWQ6YXBpaw==", "***, ***"),
        ("X-Team: ops", "X-Team: ops"),
    ] {
        let reply = HttpResponse { secrets: client.secrets.clone(), ..reply(400, &[], output) };
        assert_eq!((reply.body_excerpt().as_str(), reply.quote(output).as_str()), (shown, shown));
    }
}

#[test]
fn addresses_are_read_and_shown_without_secrets() {
    let mut diags = Diags::default();
    let endpoint =
        EndpointAddress::parse("https://me:p%40ss@host:8443/a/?key=secret", 0..1, &mut diags).unwrap();
    assert_eq!(http_defaults::display_url(&endpoint.url), "https://host:8443/a");
    assert_eq!(endpoint.url.as_str(), "https://host:8443/a/?key=secret");
    assert_eq!(endpoint.credentials.unwrap().1, "Basic bWU6cEBzcw==");
    for wrong in [
        "host:9200",
        "ftp://secret@a",
        "http://",
        "http://a:0",
        "http://a b/",
        "http://a/#secret",
        "http://a:99999",
    ] {
        let mut diags = Diags::default();
        assert!(EndpointAddress::parse(wrong, 3..4, &mut diags).is_none(), "{wrong}");
        let finding = &diags.findings[0];
        assert_eq!(finding.range, 3..4);
        assert!(!format!("{finding:?}").contains("secret"), "{finding:?}");
    }
    let mut path = Vec::new();
    crate::base::lexer::percent::encode_into("a/../é".as_bytes(), &mut path);
    assert_eq!(path, b"a%2F..%2F%C3%A9");
}

#[test]
fn credentials_become_one_header() {
    let read = |text: &str| {
        let (node, mut diags) = (node(text), Diags::default());
        let given = Settings { node: &node, dir: std::path::Path::new(".") };
        let auth: settings::AuthSettings =
            serde_json::from_value(node.get("auth").unwrap().to_json()).unwrap();
        let shown = format!("{auth:?}");
        assert!(!shown.contains("geheim"), "{shown}");
        let read = auth.to_header(&given, &mut diags);
        assert_eq!(read.is_none(), diags.has_errors());
        read.map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
    };
    for (text, header) in [
        ("auth: { user: a, password: geheim }", Some("authorization: Basic YTpnZWhlaW0=")),
        ("auth: { user: a }", Some("authorization: Basic YTo=")),
        ("auth: { bearer: geheim }", Some("authorization: Bearer geheim")),
        ("auth: { api_key: geheim }", Some("authorization: ApiKey geheim")),
        ("auth: { api_key: 'id:geheim' }", Some("authorization: ApiKey aWQ6Z2VoZWlt")),
        ("auth: { api_key: geheim, header: X-Api-Key }", Some("x-api-key: geheim")),
        ("auth: {}", None),
        ("auth: { user: a, bearer: geheim }", None),
        ("auth: { password: geheim }", None),
        ("auth: { bearer: geheim, header: X-Api-Key }", None),
        ("auth: { api_key: geheim, header: 'no name' }", None),
        ("auth: { bearer: \"two\\nlines\" }", None),
    ] {
        assert_eq!(read(text).as_deref(), header, "{text}");
    }
}

#[test]
fn certificates_are_loaded_and_errors_have_a_location() {
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/tls");
    let read = |text: &str| {
        let (node, mut diags) = (node(text), Diags::default());
        let given = Settings { node: &node, dir: &directory };
        let connection = given.decode().unwrap();
        assert_eq!(HttpClient::from_settings(&connection, &given, &mut diags).is_none(), diags.has_errors());
        diags
            .findings
            .first()
            .map(|finding| (text[finding.range.clone()].to_owned(), finding.message.clone()))
    };
    assert_eq!(read("tls: { ca: ca.pem, cert: client.pem, key: client-key.pem, server_name: x }"), None);
    assert_eq!(read("tls: { verify: false }"), None);
    for (text, place, part) in [
        ("tls: { ca: none.pem }", "none.pem", "cannot read"),
        ("tls: { ca: client-key.pem }", "client-key.pem", "no certificate"),
        ("tls: { cert: client.pem }", "client.pem", "without its key"),
        ("tls: { cert: client.pem, key: ca.pem }", "ca.pem", "ca.pem"),
        ("tls: { cert: client.pem, key: server-key.pem }", "server-key.pem", "server-key.pem"),
        ("tls: { ca: ca.pem, server_name: 'a b' }", "'a b'", "not a valid server name"),
    ] {
        let (found, message) = read(text).unwrap_or_else(|| panic!("{text} is good"));
        assert_eq!(found, place);
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn compressed_bodies_round_trip() {
    let body = b"{\"a\":1}\n".repeat(100);
    let gzip = Compression::Gzip.compress(body.clone()).unwrap().to_bytes();
    let mut back = Vec::new();
    std::io::Read::read_to_end(&mut flate2::read::GzDecoder::new(&gzip[..]), &mut back).unwrap();
    assert_eq!(back, body);
    let packed = Compression::Zstd.compress(body.clone()).unwrap().to_bytes();
    assert!(packed.len() < body.len());
    assert_eq!(zstd::stream::decode_all(&packed[..]).unwrap(), body);
    assert_eq!(Compression::None.compress(body.clone()).unwrap().to_bytes(), body);
}
