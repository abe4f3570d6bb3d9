//! OTLP log receivers based on the official protobuf types: a decoder for HTTP requests and a scriptable gRPC server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use base64::Engine as _;
use http_body_util::{BodyExt as _, Full, combinators::BoxBody};
use hyper::body::{Bytes, Incoming};
use hyper::header::{HeaderMap, HeaderValue};
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceRequest, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use prost::Message as _;

use super::mock_server::RecordedRequest;

/// A log record with its resource and scope.
#[derive(Clone, Debug)]
pub struct Record {
    /// Attributes of the resource.
    pub resource: BTreeMap<String, Any>,
    /// Name of the scope.
    pub scope: String,
    /// The log record.
    pub log: LogRecord,
}

impl Record {
    /// Its body.
    #[track_caller]
    pub fn message(&self) -> &str {
        match self.log.body.as_ref().and_then(|body| body.value.as_ref()) {
            Some(Any::StringValue(text)) => text,
            other => panic!("no text: {other:?}"),
        }
    }

    /// Its attributes.
    pub fn attributes(&self) -> BTreeMap<String, Any> {
        attributes(&self.log.attributes)
    }
}

fn attributes(pairs: &[KeyValue]) -> BTreeMap<String, Any> {
    let all: BTreeMap<String, Any> = pairs
        .iter()
        .map(|pair| (pair.key.clone(), pair.value.as_ref().unwrap().value.clone().unwrap()))
        .collect();
    assert_eq!(all.len(), pairs.len(), "duplicate attribute: {pairs:?}");
    all
}

/// The records of a request, in order.
pub fn records(request: &ExportLogsServiceRequest) -> Vec<Record> {
    let mut all = Vec::new();
    for logs in &request.resource_logs {
        let resource = attributes(&logs.resource.as_ref().unwrap().attributes);
        for scope in &logs.scope_logs {
            let name = scope.scope.as_ref().map_or(String::new(), |scope| scope.name.clone());
            for log in &scope.log_records {
                all.push(Record { resource: resource.clone(), scope: name.clone(), log: log.clone() });
            }
        }
    }
    all
}

/// Decodes an HTTP request and asserts that it is `POST /v1/logs`.
#[track_caller]
pub fn http_records(request: &RecordedRequest) -> Vec<Record> {
    assert_eq!((request.method.as_str(), request.path.as_str()), ("POST", "/v1/logs"));
    read_http(request)
}

/// Decodes an HTTP request to any path.
#[track_caller]
pub fn read_http(request: &RecordedRequest) -> Vec<Record> {
    records(&match request.header("content-type") {
        Some("application/x-protobuf") => ExportLogsServiceRequest::decode(&request.body[..]).unwrap(),
        Some("application/json") => serde_json::from_slice(&request.body).unwrap(),
        other => panic!("unsupported content type {other:?}"),
    })
}

/// A partial-success response that rejects `rejected` records.
pub fn partial(rejected: i64, message: &str) -> ExportLogsServiceResponse {
    let partial =
        ExportLogsPartialSuccess { rejected_log_records: rejected, error_message: message.to_owned() };
    ExportLogsServiceResponse { partial_success: Some(partial) }
}

/// A recorded gRPC call.
#[derive(Clone, Debug)]
pub struct Call {
    /// Arrival time.
    pub at: Instant,
    /// Its headers.
    pub headers: HeaderMap,
    /// Its records.
    pub records: Vec<Record>,
}

/// A scripted gRPC response.
#[derive(Clone, Debug)]
pub enum GrpcResponse {
    /// This message, followed by status OK.
    Message(ExportLogsServiceResponse),
    /// A trailers-only response: status code, message and extra headers.
    Status(u16, &'static str, Vec<(&'static str, String)>),
    /// A message without the status trailer.
    NoTrailers,
    /// A plain HTTP status.
    Http(u16),
    /// No response.
    Hang,
}

impl GrpcResponse {
    /// A successful response.
    pub fn ok() -> GrpcResponse {
        GrpcResponse::Message(ExportLogsServiceResponse::default())
    }
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, prost::Message)]
struct Detail {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, prost::Message)]
struct Status {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Detail>,
}

/// RESOURCE_EXHAUSTED, with `RetryInfo` of one second.
pub fn throttled() -> GrpcResponse {
    let detail =
        Detail { type_url: "type.googleapis.com/google.rpc.RetryInfo".to_owned(), value: vec![10, 2, 8, 1] };
    let status = Status { code: 8, details: vec![detail] }.encode_to_vec();
    let details = base64::engine::general_purpose::STANDARD_NO_PAD.encode(status);
    GrpcResponse::Status(8, "slowly", vec![("grpc-status-details-bin", details)])
}

type Handler = dyn Fn(usize, &Call) -> GrpcResponse + Send + Sync;

/// A running mock gRPC server.
pub struct GrpcServer {
    address: SocketAddr,
    tls: bool,
    calls: Arc<Mutex<Vec<Call>>>,
    _runtime: tokio::runtime::Runtime,
}

impl GrpcServer {
    /// Starts a server, with TLS if configured. `handler` receives each call and its number, counted from 1.
    pub fn start(
        tls: Option<rustls::ServerConfig>,
        handler: impl Fn(usize, &Call) -> GrpcResponse + Send + Sync + 'static,
    ) -> GrpcServer {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        listener.set_nonblocking(true).unwrap();
        let calls = Arc::new(Mutex::new(Vec::new()));
        let (recorded, is_tls) = (calls.clone(), tls.is_some());
        let handler: Arc<Handler> = Arc::new(handler);
        let acceptor = tls.map(|mut config| {
            config.alpn_protocols = vec![b"h2".to_vec()];
            tokio_rustls::TlsAcceptor::from(Arc::new(config))
        });
        runtime.spawn(async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((stream, _)) = listener.accept().await {
                let (handler, recorded, acceptor) = (handler.clone(), recorded.clone(), acceptor.clone());
                tokio::spawn(async move {
                    match acceptor {
                        Some(acceptor) => {
                            if let Ok(stream) = acceptor.accept(stream).await {
                                serve(stream, handler, recorded).await;
                            }
                        }
                        None => serve(stream, handler, recorded).await,
                    }
                });
            }
        });
        GrpcServer { address, tls: is_tls, calls, _runtime: runtime }
    }

    /// `http://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("{}://{}", if self.tls { "https" } else { "http" }, self.address)
    }

    /// The calls received so far.
    pub fn calls(&self) -> Vec<Call> {
        self.calls.lock().unwrap().clone()
    }
}

async fn serve(
    stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Send + Unpin + 'static,
    handler: Arc<Handler>,
    calls: Arc<Mutex<Vec<Call>>>,
) {
    let service = hyper::service::service_fn(move |request: hyper::Request<Incoming>| {
        let (handler, calls) = (handler.clone(), calls.clone());
        async move {
            let call = read(request).await;
            let number = {
                let mut calls = calls.lock().unwrap();
                calls.push(call.clone());
                calls.len()
            };
            respond(handler(number, &call)).await
        }
    });
    let executor = hyper_util::rt::TokioExecutor::new();
    let connection = hyper::server::conn::http2::Builder::new(executor);
    // Ignore client disconnects.
    let _ = connection.serve_connection(hyper_util::rt::TokioIo::new(stream), service).await;
}

async fn read(request: hyper::Request<Incoming>) -> Call {
    assert_eq!(request.uri().path(), "/opentelemetry.proto.collector.logs.v1.LogsService/Export");
    let headers = request.headers().clone();
    assert_eq!(headers["content-type"], "application/grpc");
    assert_eq!(headers["te"], "trailers");
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let (head, message) = body.split_at(5);
    assert_eq!(u32::from_be_bytes(head[1..5].try_into().unwrap()) as usize, message.len());
    let mut plain = message.to_vec();
    if head[0] == 1 {
        assert_eq!(headers["grpc-encoding"], "gzip");
        plain.clear();
        std::io::Read::read_to_end(&mut flate2::read::GzDecoder::new(message), &mut plain).unwrap();
    }
    let request = ExportLogsServiceRequest::decode(&plain[..]).unwrap();
    Call { at: Instant::now(), headers, records: records(&request) }
}

async fn respond(
    say: GrpcResponse,
) -> Result<hyper::Response<BoxBody<Bytes, std::io::Error>>, std::io::Error> {
    let never = |never: std::convert::Infallible| match never {};
    let mut response = hyper::Response::builder().header("content-type", "application/grpc");
    let framed = |message: &ExportLogsServiceResponse| {
        let message = message.encode_to_vec();
        Bytes::from([&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat())
    };
    let body = match say {
        GrpcResponse::Message(message) => {
            let trailers: HeaderMap =
                [("grpc-status".parse().unwrap(), HeaderValue::from_static("0"))].into_iter().collect();
            Full::new(framed(&message)).with_trailers(async { Some(Ok(trailers)) }).map_err(never).boxed()
        }
        GrpcResponse::Status(code, message, more) => {
            response = response.header("grpc-status", code).header("grpc-message", message);
            for (name, value) in more {
                response = response.header(name, value);
            }
            Full::default().map_err(never).boxed()
        }
        GrpcResponse::NoTrailers => {
            Full::new(framed(&ExportLogsServiceResponse::default())).map_err(never).boxed()
        }
        GrpcResponse::Http(status) => {
            response = response.status(status);
            Full::new(Bytes::from_static(b"no gRPC here")).map_err(never).boxed()
        }
        GrpcResponse::Hang => std::future::pending().await,
    };
    Ok(response.body(body).unwrap())
}
