//! Configures a balancer, through the container engine's API alone.

use std::io::Read as _;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;

use super::haproxy::{self, CONFIG, Purpose};
use crate::deploy::group_lock::GroupLock;
use crate::deploy::{DeployError, Deployer};
use mcpp::base::telemetry::failpoint;
use mcpp::containers::Deployment;
use mcpp::containers::group::{BALANCER_DIR, GroupState, GroupStatus, Member, admin_script, balancer_name};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long HAProxy may take to start or reload.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// HAProxy reads a line of commands into a buffer of 16 KiB.
const COMMANDS_PER_LINE: usize = 40;

/// Size limit for a configuration that is read from a stopped balancer.
const MAX_CONFIG_BYTES: usize = 1 << 20;

impl Deployer {
    /// Reads a group's status from its balancer, which may have just been started.
    pub(in crate::deploy) async fn read_status(&self, group: &str) -> Result<GroupStatus, DeployError> {
        let (balancer, began) = (balancer_name(group), Instant::now());
        loop {
            let why = match GroupStatus::read(&self.client, group).await {
                Ok(status) => return Ok(status),
                Err(why) => why,
            };
            let container = self.client.inspect(&balancer).await?;
            if container.has_processes() && why.contains("admin.sock") && began.elapsed() < START_TIMEOUT {
                self.pause(POLL_INTERVAL).await?;
                continue;
            }
            let why = match container.has_processes() {
                true => why,
                false => format!("{balancer} has exited; this command or `mcpp monitor` starts it again"),
            };
            return Err(self.with_log(&balancer, why).await);
        }
    }

    /// Reads the state from a balancer that need not run.
    pub(in crate::deploy) async fn download_state(
        &self,
        balancer: &Deployment,
    ) -> Result<GroupState, DeployError> {
        let ((sender, mut receiver), path) = (mpsc::channel(4), format!("{BALANCER_DIR}/{CONFIG}"));
        let collect = async move {
            let mut bytes: Vec<u8> = Vec::new();
            while let Some(piece) = receiver.recv().await.filter(|_| bytes.len() < MAX_CONFIG_BYTES) {
                bytes.extend::<Vec<u8>>(piece);
            }
            bytes
        };
        let (downloaded, bytes) = tokio::join!(self.client.download(&balancer.id, &path, sender), collect);
        downloaded.map_err(|error| DeployError::from_engine(&format!("read {}", balancer.name), &error))?;
        let (mut archive, mut text) = (tar::Archive::new(&bytes[..]), String::new());
        let file = archive.entries().and_then(|mut all| all.next().transpose());
        let read = file.and_then(|file| file.map(|mut file| file.read_to_string(&mut text)).transpose());
        read.map_err(|error| error.to_string())
            .and_then(|_| GroupState::from_line(text.lines().next().unwrap_or_default()))
            .map_err(|why| DeployError::Failed(format!("cannot read {}: {why}", balancer.name)))
    }

    /// Puts the files for the state in `line` into a balancer that has not started.
    pub(in crate::deploy) async fn install_state(
        &self,
        id: &str,
        group: &str,
        line: &str,
    ) -> Result<(), DeployError> {
        let state = GroupState::from_line(line).map_err(DeployError::Failed)?;
        self.upload(id, group, &haproxy::files(group, &state, Purpose::Start), "").await
    }

    /// Puts files into a balancer, with `suffix` after their names.
    async fn upload(
        &self,
        id: &str,
        group: &str,
        files: &[(&str, String)],
        suffix: &str,
    ) -> Result<(), DeployError> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, text) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            header.set_uid(0);
            header.set_gid(0);
            archive
                .append_data(&mut header, format!("{name}{suffix}"), text.as_bytes())
                .expect("memory takes it");
        }
        let (sender, receiver) = mpsc::channel(1);
        sender.try_send(archive.into_inner().expect("memory takes it")).expect("the channel is empty");
        drop(sender);
        let uploaded = self.client.upload(id, BALANCER_DIR, receiver).await;
        uploaded
            .map_err(|error| DeployError::from_engine(&format!("configure {}", balancer_name(group)), &error))
    }

    async fn configure(&self, group: &str, script: &str, lock: &GroupLock) -> Result<String, DeployError> {
        lock.check()?;
        let balancer = balancer_name(group);
        let output = self.client.run_script(&balancer, script).await;
        output.map_err(|why| DeployError::Failed(format!("cannot configure {balancer}: {why}")))
    }

    async fn replace_files(
        &self,
        group: &str,
        state: &GroupState,
        purpose: Purpose<'_>,
        lock: &GroupLock,
    ) -> Result<(), DeployError> {
        let files = haproxy::files(group, state, purpose);
        self.upload(&balancer_name(group), group, &files, ".next").await?;

        // The check of the new settings loads the filter, whose functions they may use.
        let [filter, names, config] = files.map(|(name, _)| format!("mv -f {name}.next {name}"));
        let script =
            format!("cd {BALANCER_DIR} && {filter} && haproxy -c -f {CONFIG}.next && {names} && {config}");
        self.configure(group, &script, lock).await.map(drop)
    }

    /// Replaces the saved state in one step, then applies it. Returns the new status.
    pub(super) async fn save_state(
        &self,
        status: &GroupStatus,
        state: &GroupState,
        lock: &GroupLock,
    ) -> Result<GroupStatus, DeployError> {
        self.replace_files(&status.name, state, Purpose::Start, lock).await?;
        failpoint::point("transaction-saved");
        self.apply_state(status, state, lock).await
    }

    /// Makes HAProxy's servers match a state, without saving it. Returns the new status.
    pub(super) async fn apply_state(
        &self,
        status: &GroupStatus,
        state: &GroupState,
        lock: &GroupLock,
    ) -> Result<GroupStatus, DeployError> {
        let commands = Vec::from_iter(haproxy::name_commands(state).chain(haproxy::commands(status, state)));
        let scripts = commands.chunks(COMMANDS_PER_LINE).map(|line| admin_script(&line.join(";")) + " && ");
        let answers = self.configure(&status.name, &(scripts.collect::<String>() + ":"), lock).await?;
        let status = self.read_status(&status.name).await?;
        match haproxy::commands(&status, state).first() {
            None => Ok(status),
            Some(command) => Err(DeployError::Failed(format!(
                "{} has not carried out `{command}`: {:.500}",
                balancer_name(&status.name),
                answers.trim()
            ))),
        }
    }

    /// Makes HAProxy load the saved settings. Open requests stay with the old process.
    pub(super) async fn reload(&self, status: &GroupStatus, lock: &GroupLock) -> Result<(), DeployError> {
        let (group, began) = (&status.name, Instant::now());
        self.replace_files(group, &status.state, Purpose::Reload(status), lock).await?;
        self.configure(group, "kill -USR2 1", lock).await?;
        while !haproxy::has_settings(&self.read_status(group).await?) {
            if began.elapsed() >= START_TIMEOUT {
                let balancer = balancer_name(group);
                return Err(self
                    .with_log(&balancer, format!("{balancer} does not load its new settings"))
                    .await);
            }
            self.pause(POLL_INTERVAL).await?;
        }
        self.replace_files(group, &status.state, Purpose::Start, lock).await
    }

    /// Waits until the balancer can use these replicas.
    pub(in crate::deploy) async fn wait_for_rotation(
        &self,
        group: &str,
        members: &[Member],
        patience: Duration,
    ) -> Result<(), DeployError> {
        let (began, mut status) = (Instant::now(), self.read_status(group).await?);
        for member in members {
            while let Err(why) = self.check_rotation(&status, member).await {
                if began.elapsed() >= patience {
                    return Err(DeployError::Failed(format!(
                        "{} cannot use {}: {why}",
                        balancer_name(group),
                        member.name
                    )));
                }
                self.pause(POLL_INTERVAL).await?;
                status = self.read_status(group).await?;
            }
        }
        Ok(())
    }

    /// Repeats HAProxy's health check, because HAProxy trusts a new server until its next interval.
    async fn check_rotation(&self, status: &GroupStatus, member: &Member) -> Result<(), String> {
        let address =
            status.slots.get(&member.slot).and_then(|slot| slot.address).filter(|ip| !ip.is_loopback());
        let address = address
            .ok_or("its name does not resolve; Podman's network needs aardvark-dns or the dnsname plugin")?;
        let script = format!(
            "printf 'GET /health HTTP/1.1\\r\\nHost: localhost\\r\\nConnection: close\\r\\n\\r\\n' | \
             socat -t 5 - TCP:{},shut-none,connect-timeout=2 | head -c 12",
            SocketAddr::new(address, member.port)
        );
        let answer = self.client.run_script(&balancer_name(&status.name), &script).await?;
        match answer.split_once("HTTP/1.").and_then(|(_, rest)| rest.get(2..5)) {
            Some(code) if code.starts_with('5') => {
                Err(format!("GET /health returns {code}; any status below 500 passes"))
            }
            Some(_) if status.is_up(member) => Ok(()),
            _ => Err("GET /health gets no answer".to_owned()),
        }
    }
}
