//! The API of a build without the feature `kubernetes`: connecting fails, so no value of these types exists.

use hyper::body::Bytes;
use tokio::net::UnixStream;

use super::error::ClusterError;
use crate::containers::discovery::ClusterChoice;

pub(super) enum Api {}

/// A streamed response body.
pub enum ResponseBody {}

pub(super) enum PortForward {}

impl Api {
    pub(super) async fn connect(_: &ClusterChoice) -> Result<Api, ClusterError> {
        let why =
            "this mcpp was built without Kubernetes; use a package, or build with `--features kubernetes`";
        Err(ClusterError::Settings(why.to_owned()))
    }

    pub(super) fn name(&self) -> &str {
        match *self {}
    }

    pub(super) fn namespace(&self) -> &str {
        match *self {}
    }

    pub(super) fn is_inside(&self) -> bool {
        match *self {}
    }

    pub(super) async fn get(&self, _: &str, _: Option<&str>) -> Result<ResponseBody, ClusterError> {
        match *self {}
    }

    pub(super) async fn read(&self, _: &str, _: Option<&str>) -> Result<Vec<u8>, ClusterError> {
        match *self {}
    }

    pub(super) async fn port_forward(&self, _: &str, _: &str, _: u16) -> Result<PortForward, ClusterError> {
        match *self {}
    }
}

impl ResponseBody {
    /// The next piece, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClusterError> {
        match *self {}
    }
}

impl PortForward {
    pub(super) async fn carry(self, _: UnixStream) {
        match self {}
    }
}
