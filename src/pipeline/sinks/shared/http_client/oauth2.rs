//! Gets bearer tokens with the client credentials grant (RFC 6749, 4.4).

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, Url};
use serde_json::Value;

use super::endpoint::EndpointAddress;
use super::expiring::{Expiring, Issued};
use super::settings::{ClientAuth, ConnectionSettings, OAuth2Settings, basic, sensitive_header};
use super::{HttpClient, SHORT_RESPONSE_LIMIT, SIGN_IN_TIMEOUT, add_credentials};
use crate::base::config::{Diags, Settings};
use crate::base::event::{SECOND, unix_now};
use crate::base::lexer::percent::percent_encode;
use crate::pipeline::sinks::shared::network_sink::RequestError;

/// A client of one token endpoint.
pub(super) struct OAuth2 {
    client: HttpClient,
    url: Url,
    form: String,
    pub header: Expiring<HeaderValue>,
    /// The end of the endpoint's `Retry-After`, and the error that it came with.
    throttled: Mutex<Option<(Instant, String)>>,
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
        client.mask_path(&settings.token_url, given, &["token_url"]);
        client.mask_secret(secret);
        Some(OAuth2 {
            client,
            url: endpoint.url,
            form: form.finish(),
            header: Expiring::default(),
            throttled: Mutex::default(),
        })
    }

    /// Adds a valid token to a request. Whatever the cause of a failure, no event is at fault.
    pub async fn authorize(&self, request: &mut reqwest::Request) -> Result<(), RequestError> {
        let fetch =
            async { self.fetch().await.map_err(|reason| format!("cannot get an OAuth token: {reason}")) };
        let token = self.header.get(fetch).await.map_err(|reason| match self.current_throttling() {
            Some((until, _)) => RequestError::Retryable { reason, after: Some(until - Instant::now()) },
            None => RequestError::Denied { reason },
        })?;

        request.headers_mut().insert(AUTHORIZATION, token);
        Ok(())
    }

    fn lock_throttled(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.throttled.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn current_throttling(&self) -> Option<(Instant, String)> {
        self.lock_throttled().clone().filter(|(until, _)| *until > Instant::now())
    }

    /// Asks the endpoint for a new token.
    pub async fn fetch(&self) -> Result<Issued<HeaderValue>, String> {
        if let Some((_, reason)) = self.current_throttling() {
            return Err(reason);
        }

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
        let remedy = if reply.status.is_client_error() && reply.status != 429 {
            "; check `client_id`, `client_secret`, `client_auth` and `scopes`"
        } else {
            ""
        };
        if let Err(error) = reply.check(&target) {
            let reason = format!("{error}{remedy}");
            *self.lock_throttled() =
                reply.retry_after().map(|delay| (Instant::now() + delay, reason.clone()));
            return Err(reason);
        }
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
