//! Reaches a replica through its balancer, from a machine without a route to the group's network.

use std::io;

use bollard::container::LogOutput;
use futures_util::StreamExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;

use super::{balancer_name, replica_host};
use crate::base::net::tunnel::Tunnel;
use crate::containers::client::Exec;
use crate::containers::{Client, Deployment};

/// Opens a tunnel; `None` if the container is no replica.
pub fn open_tunnel(client: &Client, replica: &Deployment, port: u16) -> Option<io::Result<Tunnel>> {
    let group = replica.group()?;
    let target = format!("TCP:{}:{port}", replica_host(group, replica.revision()?, replica.slot()?));
    let (client, balancer) = (client.clone(), balancer_name(group));
    Some(Tunnel::listen(move |socket| {
        let (client, balancer, target) = (client.clone(), balancer.clone(), target.clone());
        async move {
            match client.exec(&balancer, vec!["socat".into(), "-".into(), target]).await {
                Ok(exec) => relay(socket, exec).await,
                Err(error) => tracing::debug!(%error, "cannot reach a replica through its balancer"),
            }
        }
    }))
}

async fn relay(mut socket: UnixStream, Exec { mut input, mut output, .. }: Exec) {
    let (mut reader, mut writer) = socket.split();
    let responses = async {
        while let Some(Ok(piece)) = output.next().await {
            if let LogOutput::StdOut { message } = piece
                && writer.write_all(&message).await.is_err()
            {
                break;
            }
        }
    };
    tokio::select! {
        _ = tokio::io::copy(&mut reader, &mut input) => {}
        () = responses => {}
    }
}
