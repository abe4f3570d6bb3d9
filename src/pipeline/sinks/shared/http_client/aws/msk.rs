//! The tokens of Amazon MSK's IAM access control: a presigned URL in base64.
//!
//! MSK needs the hash of the empty body in the signature, and the library presigns only without one.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chrono::DateTime;
use ring::digest::{SHA256, digest};
use ring::hmac;

use super::{AwsSigner, scope_of_host};
use crate::base::event::{SECOND, unix_now};
use crate::base::lexer::percent::percent_encode;
use crate::pipeline::sinks::shared::http_client::expiring::Issued;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const LIFETIME_SECONDS: i64 = 900;

impl AwsSigner {
    /// A token for the cluster that has the broker `HOST:PORT`.
    pub(in super::super) async fn msk_token(&self, broker: &str) -> Result<Issued<String>, String> {
        let (_, named_region) = scope_of_host(broker.split(':').next().unwrap_or_default()).unzip();
        let region = self.settings.region.as_deref().or(named_region).or(self.usual_region.as_deref());
        let region =
            region.ok_or("the broker's name shows no AWS region; set `sasl.aws.region` or AWS_REGION")?;
        let Issued { value: credential, expires_at } = self.fetch(region).await?;

        let now = unix_now();
        let time = DateTime::from_timestamp_nanos(now).format("%Y%m%dT%H%M%SZ").to_string();
        let host = format!("kafka.{region}.amazonaws.com");
        let scope = format!("{}/{region}/kafka-cluster/aws4_request", &time[..8]);
        let session = credential
            .session_token
            .as_ref()
            .map(|token| format!("&X-Amz-Security-Token={}", percent_encode(token)));
        let query = format!(
            "Action=kafka-cluster%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={}&X-Amz-Date={time}\
             &X-Amz-Expires={LIFETIME_SECONDS}{}&X-Amz-SignedHeaders=host",
            percent_encode(&format!("{}/{scope}", credential.access_key_id)),
            session.unwrap_or_default()
        );

        let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", sha256(""));
        let key = scope
            .split('/')
            .fold(format!("AWS4{}", credential.secret_access_key).into_bytes(), |key, part| sign(&key, part));
        let signature =
            hex::encode(sign(&key, &format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256(&request))));

        let url = format!("https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent=mcpp");
        let end = expires_at.unwrap_or(i64::MAX).min(now + LIFETIME_SECONDS * SECOND);
        Ok(Issued { value: URL_SAFE_NO_PAD.encode(url), expires_at: Some(end) })
    }
}

fn sha256(text: &str) -> String {
    hex::encode(digest(&SHA256, text.as_bytes()))
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}
