//! Signs requests with AWS Signature Version 4.
//!
//! * The first source of credentials that is configured decides. If it fails, no later one is tried, because a pod would
//!   otherwise act as its node.
//! * A profile's own `role_arn` needs `source_profile` and a region in the profile, and always uses Amazon's token service.
//! * The body is always signed, as OpenSearch requires.

use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, Credential,
    DefaultCredentialProvider, ECSCredentialProvider, IMDSv2CredentialProvider, PercentEncodingMode,
    ProcessCredentialProvider, Profile, RequestSigner, SharedConfig, StaticCredentialProvider,
};
use reqsign_core::{Context, ProvideCredential as _, ProvideCredentialDyn, SignRequest as _, Signer};
use reqwest::header::{CONTENT_TYPE, HOST};
use ring::digest::{SHA256, digest};

use super::HttpClient;
use super::expiring::{Expiring, Issued};
use super::settings::{AwsSettings, ConnectionSettings};
use crate::base::config::http_defaults::body_excerpt;
use crate::base::config::{Diags, Settings};
use crate::base::event::SECOND;
use crate::base::telemetry::error_chain;

mod context;
#[cfg(feature = "kafka")]
mod msk;

/// The header with the SHA-256 of the body in hex digits. A request that lacks it gets it.
pub const CONTENT_SHA256: &str = "x-amz-content-sha256";

/// The header with the token of temporary credentials.
pub(super) const SECURITY_TOKEN: &str = "x-amz-security-token";

type CredentialSource = Box<dyn ProvideCredentialDyn<Credential = Credential>>;

/// Signs the requests of one client.
pub(super) struct AwsSigner {
    settings: AwsSettings,
    context: Context,
    /// The region of the environment or the profile.
    usual_region: Option<String>,
    /// The service for a host name that shows none.
    pub usual_service: Option<&'static str>,
    pub credential: Expiring<Credential>,
}

/// The region and endpoint of the environment and of a profile, by default the active one.
pub fn read_profile(name: Option<&str>, given: &Settings<'_>, diags: &mut Diags) -> Option<Profile> {
    let config = name.map_or_else(SharedConfig::new, |name| SharedConfig::new().with_profile(name));
    let loaded = config.load(&context::local()).now_or_never().expect("a local context never waits");
    let report = |error: reqsign_core::Error| {
        let message =
            format!("cannot read the AWS profiles: {}; correct the files in ~/.aws", error_chain(&error));
        diags.error(given.range(), message, "needed here", None)
    };
    loaded.map_err(report).ok()
}

impl AwsSigner {
    /// Checks the settings, whose locations are in `given`. Credentials are looked for at the first request.
    pub fn new(
        settings: &AwsSettings,
        destination: &ConnectionSettings,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<AwsSigner> {
        let has_key = settings.access_key_id.is_some();
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        for (is_wrong, message) in [
            (
                !has_key
                    && settings.profile.is_none()
                    && is_set("AWS_ACCESS_KEY_ID") != is_set("AWS_SECRET_ACCESS_KEY"),
                "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY need each other",
            ),
            (
                has_key != settings.secret_access_key.is_some(),
                "`access_key_id` and `secret_access_key` need each other",
            ),
            (settings.session_token.is_some() && !has_key, "`session_token` needs `access_key_id`"),
            (settings.profile.is_some() && has_key, "only one of `profile` and `access_key_id` can be set"),
            (settings.external_id.is_some() && settings.role_arn.is_none(), "`external_id` needs `role_arn`"),
        ] {
            if is_wrong {
                diags.error(given.range(), message, "here", None);
            }
        }
        // The library takes an unreadable file for an empty one, and would go on to the machine's role.
        let home = std::env::home_dir().unwrap_or_default();
        for (variable, usual) in
            [("AWS_SHARED_CREDENTIALS_FILE", "credentials"), ("AWS_CONFIG_FILE", "config")]
        {
            let path = std::env::var_os(variable).map_or_else(|| home.join(".aws").join(usual), Into::into);
            let is_needed = !has_key && (settings.profile.is_some() || !is_set("AWS_ACCESS_KEY_ID"));
            if is_needed
                && path.exists()
                && let Err(cause) = std::fs::read(&path)
            {
                let message = format!("cannot read {}: {cause}; let mcpp's user read it", path.display());
                diags.error(given.range(), message, "needed here", None);
            }
        }
        let mut connection =
            ConnectionSettings { proxy: destination.proxy.clone(), ..ConnectionSettings::default() };
        connection.tls.trusts_aws_bundle = true;
        let context = context::with_network(HttpClient::from_settings(&connection, given, diags)?);
        let context =
            context.map_err(|error| diags.error(given.range(), error_chain(&error), "here", None)).ok()?;
        let profile = read_profile(settings.profile.as_deref(), given, diags)?;
        let usual_region = profile.region().map(str::to_owned);
        Some(AwsSigner {
            settings: settings.clone(),
            context,
            usual_region,
            usual_service: None,
            credential: Expiring::default(),
        })
    }

    /// The service for which requests to this address are signed.
    pub fn service<'a>(&'a self, url: &'a reqwest::Url) -> Option<&'a str> {
        let (named, _) = scope_of_host(url.host_str().unwrap_or_default()).unzip();
        self.settings.service.as_deref().or(named).or(self.usual_service)
    }

    /// Adds the signature to a complete request.
    pub async fn sign(&self, request: &mut reqwest::Request) -> Result<(), String> {
        let url = request.url().clone();
        let (_, named_region) = scope_of_host(url.host_str().unwrap_or_default()).unzip();
        let service = self.service(&url).ok_or("the address shows no AWS service; set `auth.aws.service`")?;
        let region = self.settings.region.as_deref().or(named_region).or(self.usual_region.as_deref());
        let region = region.ok_or("the address shows no AWS region; set `auth.aws.region` or AWS_REGION")?;
        let credential = self.credential.get(self.fetch(region)).await?;

        // Proxies may change the other headers.
        let mut signed = hyper::Request::builder().method(request.method()).uri(url.as_str());
        for (name, value) in request.headers() {
            if name == CONTENT_TYPE || name.as_str().starts_with("x-amz-") {
                // The signature covers a run of spaces as one, which the library overlooks.
                let words = value.as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
                signed = signed.header(name, words.collect::<Vec<_>>().join(&b' '));
            }
        }
        let failed =
            |error: &dyn std::error::Error| format!("cannot sign the request: {}", error_chain(error));
        if !request.headers().contains_key(CONTENT_SHA256) {
            let mut bytes = hyper::body::Bytes::new();
            if let Some(body) = request.body_mut() {
                bytes = (&mut *body).collect().await.map_err(|error| failed(&error))?.to_bytes();
                *body = bytes.clone().into();
            }
            signed = signed.header(CONTENT_SHA256, hex::encode(digest(&SHA256, &bytes)));
        }
        let (mut head, ()) = signed.body(()).map_err(|error| failed(&error))?.into_parts();
        let mode = if service == "s3" { PercentEncodingMode::Single } else { PercentEncodingMode::Double };
        let signer = RequestSigner::new(service, region).with_percent_encoding_mode(mode);
        // The cache has checked the expiry.
        let credential = Credential { expires_in: None, ..credential };
        signer
            .sign_request(&self.context, &mut head, Some(&credential), None)
            .await
            .map_err(|error| failed(&error))?;
        head.headers.remove(HOST);
        request.headers_mut().extend(head.headers);
        Ok(())
    }

    async fn fetch(&self, region: &str) -> Result<Issued<Credential>, String> {
        const REMEDY: &str =
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, choose a profile, or give the machine a role";
        let value = match self.find_credential(region).await {
            Ok(Some(credential)) => credential,
            Ok(None) => return Err(format!("found no AWS credentials; {REMEDY}")),
            Err(error) => {
                return Err(format!(
                    "cannot get AWS credentials: {}; {REMEDY}",
                    body_excerpt(error_chain(&error).as_bytes())
                ));
            }
        };
        Ok(Issued { expires_at: value.expires_in.map(|time| time.as_second().saturating_mul(SECOND)), value })
    }

    async fn find_credential(&self, region: &str) -> reqsign_core::Result<Option<Credential>> {
        for source in self.sources(region) {
            let Some(own) = source.provide_credential_dyn(&self.context).await? else { continue };
            let Some(role) = &self.settings.role_arn else { return Ok(Some(own)) };
            let own = constant(&own.access_key_id, &own.secret_access_key, own.session_token.as_deref());
            let signer = Signer::new(self.context.clone(), own, RequestSigner::new("sts", region));
            let mut role = AssumeRoleCredentialProvider::new(role.clone(), signer)
                .with_role_session_name("mcpp".to_owned())
                .with_region(region.to_owned())
                .with_regional_sts_endpoint();
            if let Some(id) = &self.settings.external_id {
                role = role.with_external_id(id.clone());
            }
            return role.provide_credential(&self.context).await;
        }
        Ok(None)
    }

    /// The sources of credentials, in order of precedence.
    fn sources(&self, region: &str) -> Vec<CredentialSource> {
        let AwsSettings { access_key_id, secret_access_key, session_token, profile, .. } = &self.settings;
        if let (Some(id), Some(secret)) = (access_key_id, secret_access_key) {
            return vec![Box::new(constant(
                id,
                &secret.0,
                session_token.as_ref().map(|token| token.0.as_str()),
            ))];
        }
        // The library's own chain would pass over the errors of these four.
        let files = DefaultCredentialProvider::builder().no_web_identity().no_process().no_ecs().no_imds();
        if let Some(name) = profile {
            return vec![
                Box::new(files.no_env().with_profile(name).build()),
                Box::new(ProcessCredentialProvider::new().with_profile(name)),
            ];
        }
        if self.context.env_var("AWS_PROFILE").is_some_and(|name| !matches!(name.as_str(), "" | "default")) {
            return vec![Box::new(files.build()), Box::new(ProcessCredentialProvider::new())];
        }
        let web_identity = AssumeRoleWithWebIdentityCredentialProvider::new().with_region(region.to_owned());
        vec![
            Box::new(files.build()),
            Box::new(web_identity.with_regional_sts_endpoint()),
            Box::new(ProcessCredentialProvider::new()),
            Box::new(ECSCredentialProvider::new()),
            Box::new(IMDSv2CredentialProvider::new()),
        ]
    }
}

fn constant(id: &str, secret: &str, token: Option<&str>) -> StaticCredentialProvider {
    let key = StaticCredentialProvider::new(id, secret);
    match token.filter(|token| !token.is_empty()) {
        Some(token) => key.with_session_token(token),
        None => key,
    }
}

/// The service and the region in an AWS host name, which has them in either order.
pub fn scope_of_host(host: &str) -> Option<(&str, &str)> {
    let name = [".amazonaws.com", ".amazonaws.com.cn", ".amazonaws.eu", ".on.aws"]
        .into_iter()
        .find_map(|domain| host.strip_suffix(domain))?;
    let mut labels = name.rsplit('.').filter(|label| !matches!(*label, "vpce" | "dualstack"));
    let (last, before) = (labels.next()?, labels.next()?);
    let is_region = |label: &str| {
        label.split('-').count() >= 3
            && (label.find('-') == Some(2) || label.starts_with("eusc-"))
            && label.ends_with(|c: char| c.is_ascii_digit())
    };
    let (service, region) =
        [(before, last), (last, before)].into_iter().find(|(_, region)| is_region(region))?;
    let service = match service {
        "aos" => "es",
        "aps-workspaces" => "aps",
        "lambda-url" => "lambda",
        other => other,
    };
    Some((service, region))
}

#[cfg(test)]
mod tests {
    #[test]
    fn aws_host_names_show_their_service_and_region() {
        for (host, expected) in [
            ("search-logs-ab1.eu-west-1.es.amazonaws.com", Some(("es", "eu-west-1"))),
            ("search-logs-ab1.aos.us-gov-west-1.on.aws", Some(("es", "us-gov-west-1"))),
            ("aps-workspaces.cn-north-1.amazonaws.com.cn", Some(("aps", "cn-north-1"))),
            ("logs.s3.dualstack.us-east-2.amazonaws.com", Some(("s3", "us-east-2"))),
            ("s3.eusc-de-east-1.amazonaws.eu", Some(("s3", "eusc-de-east-1"))),
            ("logs.s3.amazonaws.com", None),
            ("a.eu-west-1.es.example.com", None),
        ] {
            assert_eq!(super::scope_of_host(host), expected, "{host}");
        }
    }
}
