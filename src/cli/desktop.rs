//! `--desktop`: turns the logs of desktop clients into the paths and the filter of a pipeline.

use serde_json::{Value, json};

use super::{CommandError, fail};
use crate::event::time::to_rfc3339;
use crate::platform::desktop::{DesktopClient, DesktopLogs, UserFolders};

/// Finds the logs, or fails if there are none.
pub(super) fn find_logs() -> Result<DesktopLogs, CommandError> {
    let logs = UserFolders::current().logs();
    if logs.patterns.is_empty() {
        return Err(fail(&format!(
            "no logs of {} in this user's folders; name the files instead",
            DesktopClient::NAMES
        )));
    }
    Ok(logs)
}

/// The stages that drop the lines of a shared file which a server's own file repeats. While following, further servers get
/// their own files.
pub(super) fn to_stages(logs: &DesktopLogs, follows: bool) -> impl Iterator<Item = Value> {
    logs.shared.iter().map(move |(path, servers)| {
        let names = json!(Vec::from_iter(servers.keys()));
        let mut is_repeated =
            if follows { "exists(container)".to_owned() } else { format!("deployment in {names}") };
        for (server, start) in servers.iter().filter_map(|(server, start)| Some((json!(server), (*start)?))) {
            is_repeated +=
                &format!(" and not (deployment == {server} and timestamp < {})", to_rfc3339(start));
        }
        let condition = format!("not (@file == {} and {is_repeated})", json!(path.to_string_lossy()));
        json!({ "filter": { "where": condition } })
    })
}
