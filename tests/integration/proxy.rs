//! `mcpp proxy`: traffic passes or fails as it would without mcpp, and each call is logged once.
//!
//! A test plays both the client and the server on raw sockets, because it must control each chunk and each close.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use crate::harness::calls::{call, counted_calls, result};
use crate::harness::scrape::port as free_port;
use crate::harness::{Mcpp, Process, WAIT_TIMEOUT, mcpp, wait_for};

const SESSION: &str = "Mcp-Session-Id: HUSH-session\r\n";
const STATELESS: &str = "MCP-Protocol-Version: 2026-07-28\r\n";

struct Proxied {
    process: Process,
    port: u16,
    upstream: Option<TcpListener>,
    upstream_port: u16,
}

/// Both ends of a forwarded request.
struct Exchange {
    client: TcpStream,
    server: TcpStream,
    /// The request as the server got it, in lower case.
    request: String,
}

/// Reads until the text ends with `end`.
fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let (mut text, mut byte) = (Vec::new(), [0]);
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    while !text.ends_with(end.as_bytes()) {
        assert_eq!(stream.read(&mut byte).unwrap(), 1, "no {end:?} in {}", String::from_utf8_lossy(&text));
        text.push(byte[0]);
    }
    String::from_utf8(text).unwrap()
}

fn read_to_close(stream: &mut TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

impl Proxied {
    fn start(more: &[&str]) -> Proxied {
        Proxied::start_with(|command, url| command.args(["--upstream", &format!("{url}/mcp")]).args(more))
    }

    /// `complete` gets the URL of the test's listener.
    fn start_with(complete: impl FnOnce(Mcpp, &str) -> Mcpp) -> Proxied {
        let (upstream, port) = (TcpListener::bind("127.0.0.1:0").unwrap(), free_port());
        let upstream_port = upstream.local_addr().unwrap().port();
        let command = mcpp(["proxy", "--listen", &format!("127.0.0.1:{port}")]);
        let process = complete(command, &format!("http://127.0.0.1:{upstream_port}")).start_open(true);
        Proxied { process, port, upstream: Some(upstream), upstream_port }
    }

    fn connect(&self, target: &str, headers: &str, body: &str) -> TcpStream {
        let mut client = wait_for("the proxy listens", || TcpStream::connect(("127.0.0.1", self.port)).ok());
        let host = if headers.contains("Host:") { "" } else { "Host: shop:9000\r\n" };
        write!(client, "{target} HTTP/1.1\r\n{host}Content-Length: {}\r\n{headers}\r\n{body}", body.len())
            .unwrap();
        client
    }

    fn send(&self, target: &str, headers: &str, body: &str) -> Exchange {
        let client = self.connect(target, headers, body);
        let mut server = self.upstream.as_ref().unwrap().accept().unwrap().0;
        let request = read_until(&mut server, &format!("\r\n\r\n{body}")).to_lowercase();
        Exchange { client, server, request }
    }

    /// Stops the proxy and returns its log.
    fn finish(self) -> String {
        let log = self.process.stop().assert_code(0).stderr;
        assert!(!log.contains("HUSH"), "{log}");
        log
    }
}

impl Exchange {
    /// The server answers with one body. Returns the response as the client got it, in lower case.
    fn reply(mut self, status: &str, headers: &str, body: &str) -> String {
        let length = body.len();
        write!(
            self.server,
            "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}Content-Type: application/json\r\n\r\n{body}"
        )
        .unwrap();
        read_until(&mut self.client, &format!("\r\n\r\n{body}")).to_lowercase()
    }

    /// The server starts an event stream, whose head must arrive before any event is sent.
    fn stream(mut self) -> Exchange {
        let headers = "Connection: close\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked";
        write!(self.server, "HTTP/1.1 200 OK\r\n{headers}\r\n\r\n").unwrap();
        read_until(&mut self.client, "\r\n\r\n");
        self
    }

    fn push(&mut self, text: &str) {
        self.server.write_all(format!("{:x}\r\n{text}\r\n", text.len()).as_bytes()).unwrap();
    }

    /// The server sends a chunk, which must arrive while the stream stays open.
    fn chunk(mut self, text: &str) -> Exchange {
        self.push(text);
        read_until(&mut self.client, &format!("{text}\r\n"));
        self
    }

    fn close(mut self) {
        self.server.write_all(b"0\r\n\r\n").unwrap();
        assert_eq!(read_until(&mut self.client, "\r\n\r\n"), "0\r\n\r\n");
    }

    /// The client leaves, and the server must notice.
    fn hang_up(mut self) {
        drop(self.client);
        assert_eq!(read_to_close(&mut self.server), "");
    }
}

fn event(data: &str) -> String {
    format!("event: message\r\ndata: {data}\r\n\r\n")
}

#[test]
fn requests_pass_unchanged_and_a_repeated_call_counts_once() {
    let proxy = Proxied::start(&[]);
    let headers = "Origin: https://app.example\r\nAuthorization: Bearer HUSH\r\n";
    let first = proxy.send("POST /a%20b?key=HUSH&&x", headers, &call(1, "add"));
    assert!(first.request.starts_with("post /a%20b?key=hush&&x http/1.1\r\n"), "{}", first.request);
    for header in ["host: shop:9000", "origin: https://app.example", "authorization: bearer hush"] {
        assert!(first.request.contains(header), "{}", first.request);
    }
    let response =
        first.reply("307 Temporary Redirect", "Location: /mcp/\r\nSet-Cookie: a\r\nSet-Cookie: b\r\n", "");
    assert!(
        response.starts_with("http/1.1 307") && response.contains("set-cookie: a\r\nset-cookie: b\r\n"),
        "{response}"
    );
    proxy.send("POST /mcp/", "", &call(1, "stranger")).reply("401 Unauthorized", "", "{}");
    proxy.send("POST /mcp/", "", &call(1, "stranger")).reply("421 Misdirected Request", "", "");
    proxy.send("POST /mcp/", "", &call(1, "add")).reply("200 OK", "", &result(1, "HUSH", false));
    proxy.send("POST /mcp/", "", &call(2, "add")).reply("500 Internal Server Error", "", "HUSH");
    let log = proxy.finish();
    assert_eq!(counted_calls(&log), ["add", "add protocol"]);
    assert!(log.contains("with 401 Unauthorized") && log.contains("add --host-header 127.0.0.1:"), "{log}");
}

#[test]
fn closed_stream_is_resumed_and_a_leaving_client_cancels() {
    let proxy = Proxied::start(&[]);
    proxy.send("POST /mcp", SESSION, &call(1, "resumed")).stream().chunk("id: e1\ndata:\n\n").close();
    let answer = event(&result(1, "no stock", true));
    let resumed = proxy.send("GET /mcp", &format!("{SESSION}Last-Event-ID: e1\r\n"), "").stream();
    resumed.chunk(&answer[..30]).chunk(&answer[30..]).chunk(&answer).hang_up();

    proxy.send("POST /mcp", SESSION, &call(2, "deleted")).stream().chunk("id: e2\ndata:\n\n").close();
    proxy.send("DELETE /mcp", SESSION, "").reply("200 OK", "", "");
    proxy.send("POST /mcp", STATELESS, &call(1, "early")).hang_up();
    proxy.send("POST /mcp", STATELESS, &call(1, "late")).stream().hang_up();
    assert_eq!(
        counted_calls(&proxy.finish()),
        ["resumed tool", "deleted cancelled", "early cancelled", "late cancelled"]
    );
}

#[test]
fn old_transport_answers_on_the_stream_that_named_the_endpoint() {
    let proxy = Proxied::start(&[]);
    let first = proxy.send("GET /sse", "", "").stream().chunk("event: endpoint\ndata: /m?s=HUSH-1\n\n");
    let mut second = proxy.send("GET /sse", "", "").stream();
    second.push(&format!("event: endpoint\ndata: http://127.0.0.1:{}/m?s=2\n\n", proxy.upstream_port));
    assert!(read_until(&mut second.client, "\n\n\r\n").contains("data: /m?s=2\n"));

    proxy.send("POST /prefix/m?s=HUSH-1", "", &call(1, "unanswered")).reply("200 OK", "", "");
    let post = proxy.send("POST /m?s=2", "", &call(1, "quick"));
    second.chunk(&event(&result(1, "3", false))).close();
    post.reply("202 Accepted", "", "");
    first.hang_up();
    assert_eq!(counted_calls(&proxy.finish()), ["quick", "unanswered cancelled"]);
}

#[test]
fn broken_server_breaks_the_response_and_loses_its_calls() {
    let mut proxy = Proxied::start(&[]);
    let mut streaming = proxy.send("POST /mcp", "", &call(1, "streaming")).stream();
    streaming.push(": last words\n");
    drop(streaming.server);
    assert!(read_to_close(&mut streaming.client).ends_with(": last words\n\r\n"));

    let mut waiting = proxy.send("POST /mcp", "", &call(2, "waiting"));
    drop(waiting.server);
    assert!(read_until(&mut waiting.client, "answer\n").starts_with("HTTP/1.1 502"));
    proxy.upstream = None;
    let mut refused = proxy.connect("POST /mcp", "", &call(3, "refused"));
    assert!(read_until(&mut refused, "answer\n").starts_with("HTTP/1.1 502"));
    let log = proxy.finish();
    assert_eq!(counted_calls(&log), ["streaming lost", "waiting lost", "refused lost"]);
    assert_eq!(log.matches("clients get 502").count(), 1, "{log}");
}

#[test]
fn event_stream_of_an_absent_server_gets_no_status() {
    let mut proxy = Proxied::start(&[]);
    proxy.upstream = None;

    let mut stream = proxy.connect("GET /sse", "Accept: text/event-stream\r\n", "");
    assert_eq!(read_to_close(&mut stream), "");
    let mut page = proxy.connect("GET /health", "", "");
    assert!(read_until(&mut page, "answer\n").starts_with("HTTP/1.1 502"));
    assert_eq!(proxy.finish().matches("event stream failed").count(), 1);
}

#[test]
fn an_event_without_its_end_is_no_answer_while_its_stream_lasts() {
    let proxy = Proxied::start(&[]);
    let unfinished = format!("data: {}\n", result(1, "", false));
    proxy.send("POST /mcp", "", &call(1, "closed")).stream().chunk(&unfinished).close();
    proxy.send("POST /mcp", "", &call(1, "open")).stream().chunk(&unfinished).hang_up();

    assert_eq!(counted_calls(&proxy.finish()), ["closed", "open cancelled"]);
}

#[test]
fn an_error_page_is_quoted_without_the_path_and_the_session() {
    let proxy = Proxied::start(&[]);
    let list = r#"{"jsonrpc":"2.0","id":1,"method":"tools/list"}"#;
    let page = "Cannot POST /HUSH-path/mcp in HUSH-session";
    proxy.send("POST /HUSH-path/mcp", SESSION, list).reply("500 Internal Server Error", "", page);

    let log = proxy.finish();
    assert!(log.contains("Cannot POST /***/mcp in ***"), "{log}");
}

#[test]
fn only_a_token_and_the_failed_steps_of_a_sign_in_are_logged() {
    let proxy = Proxied::start(&[]);
    for (target, status) in [
        ("GET /.well-known/oauth-authorization-server", "200 OK"),
        ("GET /.well-known/oauth-protected-resource", "404 Not Found"),
        ("POST /register", "503 Service Unavailable"),
        ("POST /oauth/token", "500 Internal Server Error"),
        ("POST /oauth/token", "200 OK"),
    ] {
        proxy.send(target, "", "").reply(status, "", "HUSH");
    }

    for code in ["invalid_grant", "invalid_client"] {
        let body = format!(r#"{{"error":"{code}","error_description":"It has expired"}}"#);
        proxy.send("POST /token", "", "").reply("400 Bad Request", "", &body);
    }

    let log = proxy.finish();
    assert_eq!(["sign-in failed", "sign-in finished"].map(|text| log.matches(text).count()), [3, 1], "{log}");
}

#[test]
fn refusal_during_an_upload_reaches_the_client() {
    let proxy = Proxied::start(&[]);
    let body = call(1, "upload") + &" ".repeat(8 << 20);
    for _ in 0..10 {
        let mut client = wait_for("the proxy listens", || TcpStream::connect(("127.0.0.1", proxy.port)).ok());
        let mut sender = client.try_clone().unwrap();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                write!(sender, "POST /mcp HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            });
            let mut server = proxy.upstream.as_ref().unwrap().accept().unwrap().0;
            read_until(&mut server, "upload");
            server.write_all(b"HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n").unwrap();
            drop(server);
            assert_eq!(read_until(&mut client, "\r\n"), "HTTP/1.1 401 Unauthorized\r\n");
            drop(client.shutdown(std::net::Shutdown::Both));
        });
    }
    assert_eq!(counted_calls(&proxy.finish()), [""; 0]);
}

#[test]
fn replaced_host_is_checked_and_redirects_stay_on_the_proxy() {
    let proxy = Proxied::start(&["--host-header", "localhost:8000"]);
    let mut rebound = proxy.connect("POST /mcp", "Host: evil.example\r\n", &call(1, "stranger"));
    assert!(read_until(&mut rebound, "--allow-host\n").starts_with("HTTP/1.1 421"));
    let own = proxy.send("POST /mcp", "", &call(1, "add"));
    assert!(own.request.contains("host: localhost:8000\r\n"), "{}", own.request);
    let response = own.reply("307 Temporary Redirect", "Location: http://localhost:8000/mcp/\r\n", "");
    assert!(response.contains("location: /mcp/\r\n"), "{response}");
    assert_eq!(counted_calls(&proxy.finish()), [""; 0]);
}

#[test]
fn websocket_is_tunnelled() {
    let proxy = Proxied::start(&[]);
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
    let Exchange { mut client, mut server, .. } = proxy.send("GET /ws", upgrade, "");
    write!(server, "HTTP/1.1 101 Switching Protocols\r\n{upgrade}\r\nhello").unwrap();
    assert!(read_until(&mut client, "hello").starts_with("HTTP/1.1 101"));
    client.write_all(b"bye").unwrap();
    drop(client);
    assert_eq!(read_to_close(&mut server), "bye");
}

#[test]
fn http2_client_reaches_an_http1_server() {
    let proxy = Proxied::start(&[]);
    wait_for("the proxy listens", || TcpStream::connect(("127.0.0.1", proxy.port)).ok());
    let (upstream, port) = (proxy.upstream.as_ref().unwrap(), proxy.port);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut server = upstream.accept().unwrap().0;
            let request = read_until(&mut server, &call(1, "add"));
            assert!(
                request.contains("host: shop:9000\r\n") && request.contains("cookie: a=1; b=2\r\n"),
                "{request}"
            );
            write!(
                server,
                "HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{}",
                result(1, "3", false)
            )
            .unwrap();
        });
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            use http_body_util::BodyExt as _;
            use hyper_util::rt::{TokioExecutor, TokioIo};
            let stream = TokioIo::new(tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap());
            let (mut sender, connection) =
                hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
            tokio::spawn(connection);
            let request =
                hyper::Request::post("http://shop:9000/mcp").header("cookie", "a=1").header("cookie", "b=2");
            let response = sender.send_request(request.body(call(1, "add")).unwrap()).await.unwrap();
            assert_eq!(response.collect().await.unwrap().to_bytes(), result(1, "3", false));
        });
    });
    assert_eq!(counted_calls(&proxy.finish()), ["add"]);
}

#[test]
fn stopping_proxy_lets_a_call_finish() {
    let proxy = Proxied::start(&[]);
    let open = proxy.send("POST /mcp", "", &call(1, "slow"));
    proxy.process.signal("TERM");
    wait_for("the proxy stops listening", || TcpStream::connect(("127.0.0.1", proxy.port)).err());
    open.reply("200 OK", "", &result(1, "done", false));
    assert_eq!(counted_calls(&proxy.process.wait().assert_code(0).stderr), ["slow"]);
}

#[test]
fn proxy_ends_with_its_server() {
    let mut proxy = Proxied::start(&["--", "sh", "-c", "echo out; printf err >&2; read line; exit 9"]);
    // The proxy's test for a started server.
    drop(proxy.upstream.as_ref().unwrap().accept().unwrap());
    let _open = proxy.send("POST /mcp", "", &call(1, "export"));
    proxy.process.close_stdin();
    let output = proxy.process.wait().assert_code(9).assert_stderr_contains("\nerr\n");
    assert_eq!(output.text(), "out\n");
    assert_eq!(counted_calls(&output.stderr), ["export lost"]);
}

#[test]
fn unusable_addresses_are_explained() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    for (upstream, code, message) in [
        ("http://127.0.0.1:1", 1, "name a free address with --listen"),
        ("shop:8000", 2, "expected a URL such as"),
        ("http://shop/mcp?key=1", 2, "put them in the client's configuration"),
    ] {
        mcpp(["proxy", "--listen", &address, "--upstream", upstream])
            .output()
            .assert_code(code)
            .assert_stderr_contains(message);
    }
}

#[test]
fn calls_of_a_forgotten_session_are_failures_and_keep_their_client_out() {
    let proxy = Proxied::start(&["--trusted-proxy", "127.0.0.0/8"]);
    let headers = format!("{SESSION}X-Forwarded-For: 203.0.113.7\r\n");
    proxy.send("POST /mcp", &headers, &call(1, "read file")).reply("200 OK", "", &result(1, "", false));
    for id in [2, 3] {
        proxy.send("POST /mcp", &headers, &call(id, "read file")).reply("400 Bad Request", "", "{}");
    }
    let log = proxy.finish();
    assert_eq!(counted_calls(&log), ["read file", "read file protocol", "read file protocol"]);
    let marked = Vec::from_iter(log.lines().filter(|line| line.contains(r#""mcpp.locked_out":true"#)));
    assert!(marked.len() == 2 && marked.iter().all(|line| line.contains("203.0.113.7")), "{log}");
}

#[test]
fn redirect_stays_on_the_proxy_or_is_reported() {
    let proxy = Proxied::start(&[]);
    let own = format!("http://127.0.0.1:{}/mcp/", proxy.upstream_port);
    for (sent, received) in [
        (&*own, "/mcp/"),
        ("http://shop:9000/a", "http://shop:9000/a"),
        ("https://b.example/", "https://b.example/"),
    ] {
        let exchange = proxy.send("POST /mcp", "", &call(1, "add"));
        let response = exchange.reply("307 Temporary Redirect", &format!("Location: {sent}\r\n"), "");
        assert!(response.contains(&format!("location: {received}\r\n")), "{response}");
    }
    let moved = proxy.send("GET /sse", "", "").reply("301 Moved", &format!("Location: {own}\r\n"), "");
    assert!(moved.contains("location: /mcp/\r\n"), "{moved}");
    let log = proxy.finish();
    assert!(
        log.matches("redirects requests").count() == 1 && log.contains("to b.example, so calls"),
        "{log}"
    );
}

#[test]
fn forward_proxy_of_the_environment_leads_only_to_a_remote_server() {
    let start = |upstream: &str, variable: &str| {
        Proxied::start_with(|command, url| {
            let forward = url.replace("//", "//ann:HUSH@");
            command.args(["--upstream", upstream]).env(variable, &forward).env("NO_PROXY", "other.invalid")
        })
    };
    let proxy = start("http://mcp.invalid:8000", "HTTP_PROXY");
    let exchange = proxy.send("POST /mcp?a", "", &call(1, "add"));
    assert!(exchange.request.starts_with("post http://mcp.invalid:8000/mcp?a "), "{}", exchange.request);
    assert!(exchange.request.contains("proxy-authorization: basic "), "{}", exchange.request);
    exchange.reply("200 OK", "", &result(1, "", false));
    assert_eq!(counted_calls(&proxy.finish()), ["add"]);

    let proxy = start("https://mcp.invalid", "HTTPS_PROXY");
    let mut client = proxy.connect("POST /mcp", "", &call(1, "add"));
    let mut tunnel = proxy.upstream.as_ref().unwrap().accept().unwrap().0;
    assert!(read_until(&mut tunnel, "\r\n\r\n").starts_with("CONNECT mcp.invalid:443 "));
    drop(tunnel);
    assert!(read_until(&mut client, "\r\n").contains("502"));
    assert!(proxy.finish().contains("through the proxy 127.0.0.1:"));

    let closed = format!("http://127.0.0.1:{}", free_port());
    let proxy =
        Proxied::start_with(|command, url| command.args(["--upstream", url]).env("HTTP_PROXY", &closed));
    assert!(proxy.send("POST /mcp", "", &call(1, "add")).request.starts_with("post /mcp "));
}

#[test]
fn only_a_refused_end_of_the_handshake_is_logged() {
    let proxied = Proxied::start(&[]);
    for status in ["202 Accepted", "500 Internal Server Error"] {
        let mut exchange =
            proxied.send("POST /mcp", SESSION, r#"{"jsonrpc":"2.0","method":"notifications/initialized"}"#);
        write!(exchange.server, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
            .unwrap();
        read_until(&mut exchange.client, "\r\n\r\n");
    }
    let log = proxied.finish();
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains("notifications/initialized")));
    assert!(lines.len() == 1 && lines[0].contains(r#""mcpp.problem":"refused""#), "{log}");
}

#[test]
fn a_result_fails_beside_further_text_and_with_a_status_that_has_none() {
    let proxy = Proxied::start(&[]);
    let answer = result(1, "", false);
    for (tool, status, surplus) in [
        ("blank", "200 OK", "\r\n"),
        ("warning", "200 OK", "<br><b>Deprecated</b>"),
        ("twice", "200 OK", "{}"),
        ("accepted", "202 Accepted", ""),
    ] {
        proxy.send("POST /mcp", "", &call(1, tool)).reply(status, "", &format!("{answer}{surplus}"));
    }
    proxy
        .send("POST /mcp", "", &call(1, "done"))
        .stream()
        .chunk(&event(&format!("{answer}\ndata: [DONE]")))
        .close();

    let mut counted = counted_calls(&proxy.finish());
    counted.sort();
    assert_eq!(
        counted,
        ["accepted protocol", "blank", "done protocol", "twice protocol", "warning protocol"]
    );
}

#[test]
fn an_error_about_a_name_in_a_query_is_about_the_input() {
    let proxy = Proxied::start(&[]);
    let query = r#"{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{"name":"sql","arguments":{"q":"SELECT * FROM posts"}}}"#;
    for text in
        ["no such table: posts", "relation 'posts' does not exist", "relation 'sessions' does not exist"]
    {
        proxy.send("POST /mcp", "", query).reply("200 OK", "", &result(1, text, true));
    }
    assert_eq!(proxy.finish().matches("mcpp.about_input").count(), 2);
}

#[test]
fn only_a_revision_that_is_newer_than_the_requested_one_is_logged() {
    let proxy = Proxied::start(&[]);
    let request =
        r#"{"jsonrpc":"2.0","id":1,"method":"initialize","params":{"protocolVersion":"2025-06-18"}}"#;
    for revision in ["2025-03-26", "2025-06-18", "2025-11-25"] {
        let greeting = format!(
            r#""protocolVersion":"{revision}","capabilities":{{}},"serverInfo":{{"name":"a","version":"1"}}"#
        );
        proxy.send("POST /mcp", "", request).reply(
            "200 OK",
            "",
            &format!(r#"{{"jsonrpc":"2.0","id":1,"result":{{{greeting}}}}}"#),
        );
    }

    let log = proxy.finish();
    assert_eq!(log.matches("mcpp.response.revision").count(), 1, "{log}");
    assert!(log.contains(r#""mcpp.response.revision":"2025-11-25""#), "{log}");
}
