//! A bucket's address, its listings and its errors.
//!
//! A store never looks into an object, so only a key or a size can be an event's fault. Any other refusal is retried, even
//! with status 400, which S3 also gives an expired token or a wrong region.

use reqwest::{Method, RequestBuilder, Url};
use serde::Deserialize;

use crate::base::config::{Diags, Settings};
use crate::base::lexer::percent::{encode_unless, is_dot_segment, is_unreserved, percent_encode};
use crate::pipeline::sinks::shared::http_client::settings::AuthName;
use crate::pipeline::sinks::shared::http_client::{
    AuthChoice, ConnectionSettings, EndpointAddress, HttpClient, HttpResponse, SHORT_RESPONSE_LIMIT, aws,
};
use crate::pipeline::sinks::shared::network_sink::RequestError;

/// Size limit of a listing's page, which has up to 1,000 keys of 1 KiB.
const MAX_PAGE_BYTES: usize = 8 << 20;

/// Where a bucket is.
#[derive(Clone, Debug, Deserialize, schemars::JsonSchema)]
pub(crate) struct BucketSettings {
    /// The name of an existing bucket.
    bucket: String,
    /// The bucket's region. Default: that of `auth.aws`, else `us-east-1`.
    #[serde(default)]
    region: Option<String>,
    /// The address of a compatible store: `http://minio:9000`. Default: `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL`, the
    /// profile's `endpoint_url`, else Amazon S3.
    #[serde(default)]
    endpoint: Option<String>,
    /// Name the bucket in the path instead of the host name. Default: with an endpoint, or if the name has a dot.
    #[serde(default)]
    path_style: Option<bool>,
    #[serde(flatten)]
    connection: ConnectionSettings,
}

/// A client of one bucket.
pub struct Bucket {
    pub client: HttpClient,
    url: Url,
    pub display_url: String,
}

/// One page of `ListObjectsV2`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ListingPage {
    #[serde(default)]
    pub contents: Vec<StoredObject>,
    pub is_truncated: bool,
    pub next_continuation_token: Option<String>,
}

/// An entry of a listing.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct StoredObject {
    pub key: String,
    pub size: u64,
    pub last_modified: String,
    pub e_tag: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ErrorDocument {
    code: String,
    message: String,
    region: Option<String>,
}

impl ErrorDocument {
    fn read(reply: &HttpResponse) -> ErrorDocument {
        quick_xml::de::from_reader(&reply.body[..]).unwrap_or_default()
    }
}

impl Bucket {
    /// Checks the settings, whose locations are in `given`, without connecting.
    pub fn new(settings: BucketSettings, given: &Settings<'_>, diags: &mut Diags) -> Option<Bucket> {
        let BucketSettings { bucket, region, endpoint, path_style, mut connection } = settings;
        if !is_unreserved(bucket.as_bytes()) || !bucket.starts_with(|c: char| c.is_ascii_alphanumeric()) {
            let help = Some("write only the name; folders belong in `prefix`".to_owned());
            diags.error(
                given.range_at(&["bucket"]),
                format!("`{}` is not the name of a bucket", bucket.escape_debug()),
                "here",
                help,
            );
            return None;
        }
        let mut auth = connection.auth.unwrap_or(AuthChoice::Named(AuthName::Aws)).to_settings();
        let own = auth.aws.clone().unwrap_or_default();
        let profile = aws::read_profile(own.profile.as_deref(), given, diags)?;
        let from_profile = profile.endpoint_url().map(str::to_owned);
        let endpoint = first_set([endpoint, std::env::var("AWS_ENDPOINT_URL_S3").ok(), from_profile]);
        if endpoint.is_none() && profile.get("services").is_some() {
            let help = Some("set `endpoint` or AWS_ENDPOINT_URL_S3".to_owned());
            diags.error(
                given.range(),
                "mcpp does not read the AWS profile's `services`",
                "needed here",
                help,
            );
            return None;
        }
        let from_host = endpoint
            .as_ref()
            .and_then(|text| Some(aws::scope_of_host(Url::parse(text).ok()?.host_str()?)?.1.to_owned()));
        let from_profile = profile.region().map(str::to_owned);
        let region = first_set([region, own.region, from_host, from_profile])
            .unwrap_or_else(|| "us-east-1".to_owned());
        if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            let help = Some("write a name such as eu-west-1".to_owned());
            diags.error(
                given.range_at(&["region"]),
                format!("`{}` is not a region", region.escape_debug()),
                "here",
                help,
            );
            return None;
        }
        // A certificate's wildcard covers no dot.
        let path_style = path_style.unwrap_or(endpoint.is_some() || bucket.contains('.'));
        let domain = match region.split('-').next() {
            Some("cn") => "com.cn",
            Some("eusc") => "eu",
            _ => "com",
        };
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.{domain}"));
        let address = if path_style {
            format!("{}/{bucket}", endpoint.trim_end_matches('/'))
        } else {
            endpoint.replacen("://", &format!("://{bucket}."), 1)
        };
        let address = EndpointAddress::parse(&address, given.range_at(&["endpoint"]), diags)?;
        if let Some(own) = &mut auth.aws {
            own.region = Some(region);
            own.service.get_or_insert_with(|| "s3".to_owned());
        }
        connection.auth = Some(AuthChoice::Settings(auth.into()));
        let mut client = HttpClient::from_settings(&connection, given, diags)?;
        client.mask_path(&endpoint, given, &["endpoint"]);
        // A bucket's name may look like a token.
        let display_url = match Url::parse(&endpoint) {
            Ok(endpoint) if path_style => format!("{}/{bucket}", client.display_url(&endpoint)),
            _ => client.display_url(&address.url),
        };
        Some(Bucket { display_url, client, url: address.url })
    }

    /// Starts a request for an object. No URL can name a key with the folder `.` or `..`.
    pub fn request(&self, method: Method, key: &str) -> Result<RequestBuilder, RequestError> {
        if key.split('/').any(|folder| is_dot_segment(folder.as_bytes())) {
            let reason =
                "its key has the folder `.` or `..`, which leads elsewhere; rename the object".to_owned();
            return Err(RequestError::Rejected { status: None, reason });
        }

        let key = encode_unless(key, |_, byte| byte == b'/' || is_unreserved(&[byte]));
        let mut url = self.url.clone();
        url.set_path(&format!("{}/{key}", self.url.path().trim_end_matches('/')));
        Ok(self.client.request(method, url))
    }

    /// Sends a request, and reads up to `limit` bytes of a successful response.
    pub async fn send(&self, request: RequestBuilder, limit: usize) -> Result<HttpResponse, RequestError> {
        self.check(self.client.send(request, &self.display_url, limit).await?)
    }

    /// Sends the `PUT` of an object. Returns `None` if the store refuses it because the object exists, which means that
    /// an earlier attempt has stored it: the name contains the hash of the content.
    pub async fn put(&self, request: RequestBuilder) -> Result<Option<HttpResponse>, RequestError> {
        let built = request.try_clone().and_then(|copy| copy.build().ok());
        let is_conditional =
            built.is_some_and(|built| built.headers().contains_key(reqwest::header::IF_NONE_MATCH));

        let reply = self.client.send(request, &self.display_url, SHORT_RESPONSE_LIMIT).await?;
        // A bucket lock of Cloudflare's R2 refuses only an object that exists.
        if is_conditional && reply.status == 412
            || ErrorDocument::read(&reply).code == "ObjectLockedByBucketPolicy"
        {
            return Ok(None);
        }
        self.check(reply).map(Some)
    }

    fn check(&self, reply: HttpResponse) -> Result<HttpResponse, RequestError> {
        let Err(general) = reply.check(&self.display_url) else { return Ok(reply) };
        let ErrorDocument { code, message, region } = ErrorDocument::read(&reply);
        let status = reply.status.as_u16();
        let mut reason = general.to_string();
        if !code.is_empty() {
            // The other elements may repeat the signed request.
            let text = reply.quote(&format!("{code}: {}", message.trim_end_matches('.')));
            reason = format!("{} answered {status} {text}", self.display_url);
        }
        let moved_to = reply.headers.get("x-amz-bucket-region").filter(|_| reply.status.is_redirection());
        if let Some(region) = region.as_deref().filter(|_| status == 400).or_else(|| moved_to?.to_str().ok())
        {
            reason += &format!("; the bucket is in {}, so check `region` or AWS_REGION", reply.quote(region));
        }
        Err(match (code.as_str(), general) {
            ("KeyTooLongError" | "XMinioInvalidObjectName", _) => {
                RequestError::Rejected { status: Some(status), reason }
            }
            ("EntityTooLarge", _) | (_, RequestError::TooLarge { .. }) => RequestError::TooLarge { reason },
            (_, RequestError::Retryable { after, .. }) => RequestError::Retryable { reason, after },
            ("RequestTimeout" | "ConditionalRequestConflict" | "OperationAborted", _)
            | (_, RequestError::ServerError { .. }) => RequestError::Retryable { reason, after: None },
            _ => {
                self.client.discard_credentials();
                RequestError::Denied { reason }
            }
        })
    }

    /// The error for a success that no store would send.
    pub fn not_a_store(&self) -> RequestError {
        RequestError::Denied {
            reason: format!("{} does not answer like S3; check the endpoint and its port", self.display_url),
        }
    }

    fn list_request(&self, query: &str) -> RequestBuilder {
        let mut url = self.url.clone();
        url.set_query(Some(&format!("list-type=2&{query}")));
        self.client.request(Method::GET, url)
    }

    fn read_page(&self, reply: &HttpResponse) -> Result<ListingPage, RequestError> {
        quick_xml::de::from_reader(&reply.body[..]).map_err(|_| self.not_a_store())
    }

    /// Lists one page of the objects whose keys start with `prefix`. `token` is that of the page before.
    pub async fn list(&self, prefix: &str, token: Option<&str>) -> Result<ListingPage, RequestError> {
        let mut query = format!("prefix={}", percent_encode(prefix));
        if let Some(token) = token {
            query += &format!("&continuation-token={}", percent_encode(token));
        }
        self.read_page(&self.send(self.list_request(&query), MAX_PAGE_BYTES).await?)
    }

    /// Tests the address and the credentials without writing.
    pub async fn probe(&self) -> Result<String, RequestError> {
        let mut request =
            self.list_request("max-keys=1").build().map_err(|error| RequestError::unreachable(&error))?;
        // S3 refuses the headers of an upload elsewhere.
        let others = request.headers().iter().filter(|(name, _)| !name.as_str().starts_with("x-amz-"));
        *request.headers_mut() = others.map(|(name, value)| (name.clone(), value.clone())).collect();
        let reply =
            self.client.send(self.client.resume(request), &self.display_url, SHORT_RESPONSE_LIMIT).await?;
        // A wrong key has other codes, and the sink needs no permission to list.
        if ErrorDocument::read(&reply).code == "AccessDenied" {
            return Ok(format!("{} denies listing; the permission to write is not tested", self.display_url));
        }
        self.read_page(&self.check(reply)?)?;
        Ok(format!("{} accepts the credentials; the permission to write is not tested", self.display_url))
    }
}

/// The first text that is not empty.
fn first_set<const N: usize>(choices: [Option<String>; N]) -> Option<String> {
    choices.into_iter().flatten().find(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::base::config::flag_sources::FlagSources;

    #[test]
    fn a_key_is_encoded_below_the_bucket() {
        for (path_style, start) in [(true, "http://store.test/logs"), (false, "http://logs.store.test")] {
            let auth = json!({ "aws": { "access_key_id": "a", "secret_access_key": "b" } });
            let settings = json!({ "bucket": "logs", "endpoint": "http://store.test/", "path_style": path_style, "auth": auth });
            let node = FlagSources::default().to_tree(&settings);
            let given = Settings { node: &node, dir: "".as_ref() };
            let bucket = Bucket::new(given.decode().unwrap(), &given, &mut Diags::default()).unwrap();
            let request = bucket.request(Method::PUT, "a b/%2e%2e/c?+").unwrap().build().unwrap();
            assert!(bucket.request(Method::GET, "a/../../other/b").is_err());
            assert_eq!(request.url().as_str(), format!("{start}/a%20b/%252e%252e/c%3F%2B"));
        }
    }
}
