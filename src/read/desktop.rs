//! The filter for the logs of desktop clients.

use serde_json::{Value, json};

use crate::base::event::time::to_rfc3339;
use crate::mcp::desktop::DesktopLogs;
use crate::pipeline::engine::Extent;

/// The stages that drop the lines of a shared file which a server's own file repeats. While following, further servers get
/// their own files.
pub(super) fn to_stages(logs: &DesktopLogs, extent: Extent) -> impl Iterator<Item = Value> {
    logs.shared.iter().map(move |(path, servers)| {
        let names = json!(Vec::from_iter(servers.keys()));
        let mut is_repeated = if extent == Extent::Follow {
            "exists(container)".to_owned()
        } else {
            format!("deployment in {names}")
        };
        for (server, start) in servers.iter().filter_map(|(server, start)| Some((json!(server), (*start)?))) {
            is_repeated +=
                &format!(" and not (deployment == {server} and timestamp < {})", to_rfc3339(start));
        }
        let condition = format!("not (@file == {} and {is_repeated})", json!(path.to_string_lossy()));
        json!({ "filter": { "where": condition } })
    })
}
