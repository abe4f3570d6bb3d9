//! The tokens for Kafka's SASL OAUTHBEARER, from the sign-in of the HTTP sinks.
//!
//! librdkafka keeps a token, asks for the next after 80 % of its lifetime, and repeats a failed request after ten seconds.

use rdkafka::client::OAuthToken;

use super::aws::AwsSigner;
use super::expiring::{Issued, UNDATED_RENEWAL};
use super::oauth2::OAuth2;
use super::settings::{AwsSettings, OAuth2Settings};
use super::{ConnectionSettings, SignIn};
use crate::base::config::{Diags, Settings};
use crate::base::event::unix_now;
use crate::base::net::kafka::TokenSource;
use crate::base::net::tasks;

/// Issues the tokens of one cluster.
#[derive(Debug)]
pub struct SaslTokens {
    sign_in: SignIn,
    /// Its name may show the AWS region.
    broker: String,
}

impl SaslTokens {
    /// Takes them from an OAuth 2.0 server. `given` has the locations of the settings.
    pub fn from_oauth2(
        settings: &OAuth2Settings,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<SaslTokens> {
        let client = OAuth2::new(settings, &ConnectionSettings::default(), given, diags)?;
        Some(SaslTokens { sign_in: SignIn::OAuth2(client.into()), broker: String::new() })
    }

    /// Signs them for the Amazon MSK cluster that has this broker.
    pub fn from_aws(
        settings: &AwsSettings,
        broker: &str,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<SaslTokens> {
        let signer = AwsSigner::new(settings, &ConnectionSettings::default(), given, diags)?;
        Some(SaslTokens { sign_in: SignIn::Aws(signer.into()), broker: broker.to_owned() })
    }

    fn fetch(&self) -> Result<Issued<String>, String> {
        let runtime = crate::base::net::local_runtime().map_err(|error| error.to_string())?;
        let issued = match &self.sign_in {
            SignIn::Aws(signer) => tasks::block_on(&runtime, signer.msk_token(&self.broker)),
            SignIn::OAuth2(client) => {
                tasks::block_on(&runtime, client.fetch()).map(|Issued { value, expires_at }| Issued {
                    value: String::from_utf8_lossy(value.as_bytes()).replacen("Bearer ", "", 1),
                    expires_at,
                })
            }
        };
        runtime.shutdown_background();
        issued
    }
}

impl TokenSource for SaslTokens {
    fn issue(&self) -> Result<OAuthToken, String> {
        // The polling thread may be within a runtime already.
        let fetched = std::thread::scope(|scope| scope.spawn(|| self.fetch()).join());
        let Issued { value, expires_at } =
            fetched.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;

        let end = expires_at.unwrap_or(unix_now() + UNDATED_RENEWAL);
        Ok(OAuthToken { token: value, principal_name: "mcpp".to_owned(), lifetime_ms: end / 1_000_000 })
    }
}
