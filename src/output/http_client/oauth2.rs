//! Gets bearer tokens with the client credentials grant (RFC 6749, 4.4).

use std::sync::Arc;

use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Url};
use serde_json::Value;

use super::endpoint::EndpointAddress;
use super::expiring::{Expiring, Issued};
use super::settings::{ClientAuth, ConnectionSettings, OAuth2Settings, basic, sensitive_header};
use super::{HttpClient, SHORT_RESPONSE_LIMIT, SIGN_IN_TIMEOUT, add_credentials};
use crate::config::{Diags, Settings};
use crate::event::{SECOND, unix_now};
use crate::lexer::percent::percent_encode;

/// A client of one token endpoint.
pub(super) struct OAuth2 {
    client: HttpClient,
    url: Url,
    form: String,
    pub header: Expiring<HeaderValue>,
}

impl OAuth2 {
    /// Checks the settings, whose locations are in `given`. The token endpoint shares the destination's proxy.
    pub fn new(
        settings: &OAuth2Settings,
        destination: &ConnectionSettings,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<OAuth2> {
        let endpoint = EndpointAddress::parse(&settings.token_url, given.range_at(&["token_url"]), diags)?;
        let connection = ConnectionSettings { auth: None, tls: settings.tls.clone(), ..destination.clone() };
        let mut client = HttpClient::from_settings(&connection, given, diags)?;
        let (id, secret) = (&settings.client_id, &settings.client_secret.0);
        let mut form = url::form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "client_credentials").extend_pairs(&settings.params);
        if !settings.scopes.is_empty() {
            form.append_pair("scope", &settings.scopes.join(" "));
        }
        match settings.client_auth {
            ClientAuth::Body => _ = form.append_pair("client_id", id).append_pair("client_secret", secret),
            ClientAuth::Basic => {
                // RFC 6749, 2.3.1: both parts are encoded first.
                let header = basic(&percent_encode(id), &percent_encode(secret));
                add_credentials(&header, Arc::make_mut(&mut client.secrets));
                client.credentials = Some((AUTHORIZATION, header));
            }
        }
        client.use_endpoint(&endpoint);
        client.mask_secret(secret);
        Some(OAuth2 { client, url: endpoint.url, form: form.finish(), header: Expiring::default() })
    }

    /// Adds a valid token to a request.
    pub async fn authorize(&self, request: &mut reqwest::Request) -> Result<(), String> {
        let fetch =
            async { self.fetch().await.map_err(|reason| format!("cannot get an OAuth token: {reason}")) };
        request.headers_mut().insert(AUTHORIZATION, self.header.get(fetch).await?);
        Ok(())
    }

    async fn fetch(&self) -> Result<Issued<HeaderValue>, String> {
        let (target, asked_at) = (self.client.display_url(&self.url), unix_now());
        let request = self
            .client
            .request(Method::POST, self.url.clone())
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(ACCEPT, "application/json")
            .timeout(SIGN_IN_TIMEOUT)
            .body(self.form.clone());
        let (reply, _) = self
            .client
            .execute(request, &target, SHORT_RESPONSE_LIMIT)
            .await
            .map_err(|error| error.to_string())?;
        let remedy = if reply.status.is_client_error() {
            "; check `client_id`, `client_secret`, `client_auth` and `scopes`"
        } else {
            ""
        };
        reply.check(&target).map_err(|error| format!("{error}{remedy}"))?;
        // The body is never quoted, because it may hold a token.
        let answer: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let token = answer["access_token"].as_str().filter(|token| !token.is_empty());
        let value = token
            .and_then(|token| sensitive_header(&format!("Bearer {token}")))
            .ok_or_else(|| format!("{target} answered without an `access_token`; check `token_url`"))?;
        // Some servers write the number as a string.
        let seconds = answer["expires_in"].as_f64().or_else(|| answer["expires_in"].as_str()?.parse().ok());
        let lifetime =
            seconds.filter(|seconds| *seconds > 0.0).map(|seconds| (seconds * SECOND as f64) as i64);
        Ok(Issued { value, expires_at: lifetime.map(|lifetime| asked_at.saturating_add(lifetime)) })
    }
}
