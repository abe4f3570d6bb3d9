//! Reads a group's state and HAProxy's view of its replicas, with one command in the balancer.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::{BALANCER_DIR, GroupState, Member, Role, balancer_name};
use crate::base::sorting::IntoMap as _;
use crate::containers::client::Shell;
use crate::containers::{Client, Deployment};

/// The sessions come last: one that begins meanwhile then counts as a request or as a session.
const QUERIES: &str = "show info;show servers state mcp;show stat mcp 4 -1;show table mcp data.gpt0 eq 0";

/// A group at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupStatus {
    /// Its name.
    pub name: String,
    /// What it should be like.
    pub state: GroupState,
    /// The balancer's servers that are in use, by slot.
    pub slots: BTreeMap<u16, SlotStatus>,
    /// HAProxy's `description`, which names the settings that it has loaded.
    pub description: String,
}

/// A server of the balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotStatus {
    /// The host name that it resolves.
    pub host: String,
    /// The address that it connects to.
    pub address: Option<IpAddr>,
    /// Its weight.
    pub weight: u16,
    /// Whether it is in rotation: its name resolves, and its health checks pass.
    pub is_up: bool,
    /// The time since that changed.
    pub unchanged_for: Duration,
    /// The number of requests in progress, including open streams.
    pub requests: u64,
    /// The number of MCP sessions that were used in the last five minutes and are not closed.
    pub sessions: u64,
}

/// A script that sends a line of commands, which has no quote, to HAProxy's runtime API.
pub fn admin_script(commands: &str) -> String {
    format!("echo '{commands}' | socat -t 30 - {BALANCER_DIR}/admin.sock")
}

/// The rows of a table that begins with `# HEADER`, by column name.
fn rows<'a>(
    text: &'a str,
    header: &str,
    separator: char,
) -> impl Iterator<Item = BTreeMap<&'a str, &'a str>> {
    let mut lines = text.lines().skip_while(move |line| !line.starts_with(header));
    let names: Vec<&str> =
        lines.next().unwrap_or_default().trim_start_matches("# ").split(separator).collect();
    let lines = lines.take_while(|line| !line.is_empty());
    lines.map(move |line| names.iter().copied().zip(line.split(separator)).into_map())
}

fn slot_of(server: &str) -> Option<u16> {
    server.strip_prefix('s')?.parse().ok()
}

impl GroupStatus {
    /// Asks the group's running balancer.
    pub async fn read(client: &Client, group: &str) -> Result<GroupStatus, String> {
        GroupStatus::read_again(client, group, &mut None).await
    }

    /// The same with the `shell` of the previous call, if that has succeeded.
    pub async fn read_again(
        client: &Client,
        group: &str,
        shell: &mut Option<Shell>,
    ) -> Result<GroupStatus, String> {
        let (balancer, script) = (
            balancer_name(group),
            format!("head -n 1 {BALANCER_DIR}/haproxy.cfg && {}", admin_script(QUERIES)),
        );
        let read = async {
            // The balancer may have restarted since.
            if let Some(mut old) = shell.take()
                && let Ok(output) = old.run(&script).await
            {
                return Ok((old, output));
            }
            let mut new = client.shell(&balancer).await?;
            new.run(&script).await.map(|output| (new, output))
        };
        let status = read.await.and_then(|(used, output)| {
            *shell = Some(used);
            GroupStatus::parse(group, &output)
        });
        status.map_err(|why| format!("cannot read {balancer}: {why}"))
    }

    fn parse(group: &str, output: &str) -> Result<GroupStatus, String> {
        let (first, rest) = output.split_once('\n').unwrap_or((output, ""));
        let (state, mut slots) = (GroupState::from_line(first)?, BTreeMap::new());
        // A cut answer would look like replicas without sessions.
        let (rest, sessions) = rest.split_once("\n# table: mcp,").ok_or("HAProxy does not answer")?;
        let number =
            |row: &BTreeMap<&str, &str>, name| row.get(name).and_then(|text| text.parse::<u64>().ok());
        for row in rows(rest, "# be_id ", ' ') {
            // Bit 0 is the maintenance that a free slot is in.
            let is_used = number(&row, "srv_admin_state").is_some_and(|flags| flags & 1 == 0);
            let Some(slot) = row.get("srv_name").and_then(|name| slot_of(name)).filter(|_| is_used) else {
                continue;
            };
            let status = SlotStatus {
                host: row.get("srv_fqdn").copied().unwrap_or_default().to_owned(),
                address: row.get("srv_addr").and_then(|address| address.parse().ok()),
                weight: number(&row, "srv_uweight").and_then(|weight| weight.try_into().ok()).unwrap_or(0),
                is_up: number(&row, "srv_op_state") == Some(2),
                unchanged_for: Duration::from_secs(number(&row, "srv_time_since_last_change").unwrap_or(0)),
                ..SlotStatus::default()
            };
            slots.insert(slot, status);
        }
        for row in rows(rest, "# pxname,", ',') {
            if let Some(status) = row.get("svname").and_then(|name| slots.get_mut(&slot_of(name)?)) {
                status.requests = number(&row, "scur").unwrap_or(0);
            }
        }
        for line in sessions.lines() {
            let slot = line.split_once(": key=").and_then(|(_, key)| slot_of(key.split_once('~')?.0));
            if let Some(status) = slot.and_then(|slot| slots.get_mut(&slot)) {
                status.sessions += 1;
            }
        }
        let description =
            rest.lines().find_map(|line| line.strip_prefix("description: ")).unwrap_or_default();
        Ok(GroupStatus { name: group.to_owned(), state, slots, description: description.to_owned() })
    }

    /// Whether a replica is in rotation.
    pub fn is_up(&self, member: &Member) -> bool {
        self.slots.get(&member.slot).is_some_and(|slot| slot.is_up)
    }

    /// The number of live replicas in rotation.
    pub fn serving(&self) -> usize {
        self.state.with_role(Role::Live).filter(|one| self.is_up(one)).count()
    }

    /// What a container of the group does: `balancer`, its role, or `joining` if the state does not name it.
    pub fn role_of(&self, container: &Deployment) -> &'static str {
        match self.state.member(container) {
            Some(member) => member.role.as_str(),
            None if container.is_balancer() => "balancer",
            None => "joining",
        }
    }

    /// A replica's share of the new sessions, in percent.
    pub fn share_of(&self, container: &Deployment) -> Option<f64> {
        let weight = |slot: &SlotStatus| if slot.is_up { f64::from(slot.weight) } else { 0.0 };
        let total: f64 = self.slots.values().map(weight).sum();
        Some(weight(self.slots.get(&self.state.member(container)?.slot)?) * 100.0 / total.max(1.0))
    }

    /// The open sessions of a replica, or of all replicas for the balancer.
    pub fn sessions_of(&self, container: &Deployment) -> u64 {
        let is_own = |slot: u16| container.is_balancer() || container.slot() == Some(slot);
        self.slots.iter().filter(|(slot, _)| is_own(**slot)).map(|(_, status)| status.sessions).sum()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn answer() -> String {
        GroupState::default().to_line()
            + "\nName: HAProxy\ndescription: abc\n\n1\n\
               # be_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_time_since_last_change srv_fqdn\n\
               3 s1 172.18.0.3 2 68 256 7 one\n3 s2 127.0.0.1 0 69 0 9 two\n3 s12 - 0 32 85 40 twelve\n\n\
               # pxname,svname,scur,\nmcp,s1,4,\nmcp,s2,0,\nmcp,s12,0,\n\n\
               # table: mcp, type: string, size:102400, used:3\n\
               0x1: key=s1~a use=0 exp=1 gpt0=0\n0x2: key=s12~b:\\ key=s1~ use=0 exp=1 gpt0=0\n0x3: key=s2~c use=0\n"
    }

    #[test]
    fn used_slots_have_their_requests_and_sessions() {
        let status = GroupStatus::parse("g", &answer()).unwrap();
        let facts =
            status.slots.iter().map(|(slot, one)| (*slot, &*one.host, one.is_up, one.requests, one.sessions));
        assert_eq!(facts.collect::<Vec<_>>(), [(1, "one", true, 4, 1), (12, "twelve", false, 0, 1)]);
        assert_eq!(status.description, "abc");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, rng_seed: prop::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn an_answer_without_the_sessions_is_an_error(end in 0..answer().len()) {
            let cut = &answer()[..end];
            prop_assert_eq!(GroupStatus::parse("g", cut).is_ok(), cut.contains("# table: mcp,"));
        }
    }
}
