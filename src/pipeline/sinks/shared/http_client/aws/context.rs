//! The files, processes, connections and hash functions that reqsign works with.

use std::process::Stdio;
use std::time::Duration;

use hyper::body::Bytes;
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{CommandExecute, CommandOutput, Context, Error, FileRead, HttpSend, OsEnv, Result};
use reqwest::RequestBuilder;
use ring::{digest, hmac};

use super::super::{HttpClient, SHORT_RESPONSE_LIMIT, SIGN_IN_TIMEOUT};
use crate::base::config::http_defaults;
use crate::base::net::tls::ServerVerifier;

/// Outside AWS, nothing answers at the address of the instance's metadata.
const METADATA_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit of a `credential_process`; less than a request's, so that the message names the program.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(25);

/// A context without a network. Reading its configuration never waits.
pub(super) fn local() -> Context {
    Context::new().with_env(OsEnv).with_file_read(Machine).with_command_execute(Machine).with_crypto(Machine)
}

/// A context that reaches AWS's services through `remote`.
pub(super) fn with_network(remote: HttpClient) -> reqwest::Result<Context> {
    let tls = ServerVerifier::default().into_config().with_no_client_auth();
    let builder = http_defaults::client().no_proxy().connect_timeout(METADATA_CONNECT_TIMEOUT);
    Ok(local().with_http_send(Network { remote, metadata: builder.tls_backend_preconfigured(tls).build()? }))
}

#[derive(Debug)]
struct Network {
    remote: HttpClient,
    /// For the plain HTTP of an instance's or a container's credentials, which must not pass a proxy.
    metadata: reqwest::Client,
}

impl HttpSend for Network {
    async fn http_send(&self, request: hyper::Request<Bytes>) -> Result<hyper::Response<Bytes>> {
        let request = reqwest::Request::try_from(request)
            .map_err(|error| Error::request_invalid(error.without_url().to_string()))?;
        let target = request.url().origin().ascii_serialization();
        let client = if request.url().scheme() == "http" { &self.metadata } else { &self.remote.client };
        let request = RequestBuilder::from_parts(client.clone(), request).timeout(SIGN_IN_TIMEOUT);
        let sent = self.remote.execute(request, &target, SHORT_RESPONSE_LIMIT).await;
        let (reply, _) = sent.map_err(|error| Error::unexpected(error.to_string()))?;
        let mut response = hyper::Response::new(reply.body);
        (*response.status_mut(), *response.headers_mut()) = (reply.status, reply.headers);
        Ok(response)
    }
}

#[derive(Debug)]
struct Machine;

impl FileRead for Machine {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        let mut text = std::fs::read(path)
            .map_err(|cause| Error::unexpected(format!("cannot read {path}")).with_source(cause))?;
        // The AWS CLI also accepts a profile's keys in capitals, as they are pasted from a shell.
        for line in text.split_mut(|byte| *byte == b'\n').filter(|line| line.starts_with(b"AWS_")) {
            let end = memchr::memchr(b'=', line).unwrap_or(0);
            line[..end].make_ascii_lowercase();
        }
        Ok(text)
    }
}

impl CommandExecute for Machine {
    /// Runs a profile's `credential_process`.
    async fn command_execute(&self, program: &str, args: &[&str]) -> Result<CommandOutput> {
        let mut command = tokio::process::Command::new(program);
        command.args(args).stdin(Stdio::null()).kill_on_drop(true);
        let ended = tokio::time::timeout(PROCESS_TIMEOUT, command.output()).await;
        let output = ended.unwrap_or_else(|cause| Err(cause.into()));
        let output = output.map_err(|cause| Error::unexpected(format!("cannot run {program}: {cause}")))?;
        Ok(CommandOutput {
            status: output.status.code().unwrap_or(-1),
            stdout: output.stdout,
            stderr: output.stderr,
        })
    }
}

fn to_array<const N: usize>(hash: impl AsRef<[u8]>) -> Result<[u8; N]> {
    Ok(hash.as_ref().try_into().expect("a hash has the length of its algorithm"))
}

impl CryptoProvider for Machine {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20]> {
        to_array(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input))
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32]> {
        to_array(digest::digest(&digest::SHA256, input))
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20]> {
        to_array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key), input))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32]> {
        to_array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input))
    }
}
