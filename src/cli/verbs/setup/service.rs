//! Manages the unit `sensorctl.service` on machines with systemd.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use crate::client::{Client, Target};
use crate::error::{CliError, Kind};
use crate::verbs::restart::{TURN_TIMEOUT, check_versions};
use crate::verbs::setup::machine::Machine;
use crate::verbs::setup::sandbox;
use sensorctl_api::endpoints;

const UNIT: &str = "sensorctl.service";
/// The unit file, for machines where no package installed it.
const TEXT: &str = include_str!("../../sensorctl.service");
/// Path of the program that the unit starts.
const PROGRAM: &str = "/usr/bin/sensorctl";
/// Directory for the administrator's units (`systemd.unit(5)`).
const OWN_UNITS: &str = "/etc/systemd/system";
/// Exists if and only if systemd runs (`sd_booted(3)`).
const SYSTEMD_RUNS: &str = "/run/systemd/system";
/// How long the gateway may take until it is ready.
const READY_WITHIN: Duration = Duration::from_secs(10);

/// The gateway's systemd service, if systemd is running.
pub(super) struct Service {
    pub has_systemd: bool,
}

impl Service {
    pub(super) fn of(machine: &Machine) -> Self {
        Self { has_systemd: machine.is_started && Path::new(SYSTEMD_RUNS).is_dir() }
    }

    /// Fails if the unit is still to be written, and could not start this program.
    pub(super) async fn check_program(&self) -> Result<(), CliError> {
        let program = std::env::current_exe()?;
        if self.has_systemd && sandbox::is_hidden(&program) && self.property("LoadState").await? == "not-found" {
            let program = program.display();
            return Err(CliError::failed(format!(
                "the service cannot start {program}: it sees no home or temporary folder"
            ))
            .hint(format!("run `sudo install {program} /usr/local/bin/sensorctl`, and then that copy")));
        }
        Ok(())
    }

    /// Stops the gateway and waits for it to exit.
    pub(super) async fn stop(&self) -> Result<(), CliError> {
        if !self.has_systemd || self.property("LoadState").await? == "not-found" {
            return Ok(());
        }
        let stopped = systemctl(&["stop", UNIT]).await?;
        if stopped.status.success() { Ok(()) } else { Err(failed("stopped", &stopped)) }
    }

    /// Starts the gateway, or restarts it if its configuration or program is outdated. A new one is also enabled at
    /// boot. Returns whether it is ready; false without systemd.
    pub(super) async fn run(&self, is_new: bool, changed: bool, api: Option<&str>) -> Result<bool, CliError> {
        if !self.has_systemd {
            return Ok(false);
        }

        if self.property("LoadState").await? == "not-found" {
            write_unit()?;
        }
        systemctl(&["daemon-reload"]).await?;
        if is_new {
            let enabled = systemctl(&["enable", UNIT]).await?;
            if !enabled.status.success() {
                return Err(failed("enabled", &enabled));
            }
        }

        let runs_another = runs_other_binary(&self.property("MainPID").await?);
        if runs_another && let Some(api) = api {
            let client = Client::new(Target { addrs: vec![api.to_owned()], cluster: None });
            unless_refused(check_versions(&client).await, "then")?;
            // Other gateways may be upgraded at the same time.
            if !changed {
                unless_refused(
                    client.command(&endpoints::TAKE_TURN, TURN_TIMEOUT).await,
                    "when the cluster is healthy,",
                )?;
            }
        }

        let verb = if changed || runs_another { "restart" } else { "start" };
        // The unit has `Type=notify`, so the command returns when the gateway is ready.
        let log_command = "sudo journalctl -u sensorctl -n 20";
        match timeout(READY_WITHIN, systemctl(&[verb, UNIT])).await {
            Ok(done) => match done? {
                done if done.status.success() => Ok(true),
                done => {
                    let why = failed("started", &done).message;
                    Err(CliError::unreachable(why).hint(format!("its log says why: {log_command}")))
                }
            },
            Err(_) => {
                let why = self.property("StatusText").await?;
                let why = if why.is_empty() { "no reason was reported".to_owned() } else { why };
                let why = format!("the gateway is not ready after {} s: {why}", READY_WITHIN.as_secs());
                Err(CliError::unreachable(why).hint(format!("it keeps retrying; its log: {log_command}")))
            }
        }
    }

    async fn property(&self, property: &str) -> Result<String, CliError> {
        let output = systemctl(&["show", "--property", property, "--value", UNIT]).await?;
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }
}

/// Fails if the cluster forbids the restart. A gateway that does not answer is restarted.
fn unless_refused<T>(answer: Result<T, CliError>, when: &str) -> Result<(), CliError> {
    match answer {
        Err(error) if error.kind == Kind::Unhealthy => {
            Err(error.hint(format!("the previous version keeps running; {when} run `sudo sensorctl setup`")))
        }
        _ => Ok(()),
    }
}

async fn systemctl(args: &[&str]) -> Result<Output, CliError> {
    let mut command = Command::new("systemctl");
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    command.output().await.map_err(|error| CliError::because("systemctl cannot be run", &error))
}

fn failed(done: &str, output: &Output) -> CliError {
    let why = String::from_utf8_lossy(&output.stderr);
    CliError::failed(format!("{UNIT} cannot be {done}: {}", why.trim()))
}

/// Whether the process runs another program than this one: that of a package before the upgrade, for instance.
fn runs_other_binary(pid: &str) -> bool {
    let running = inode(&format!("/proc/{pid}/exe"));
    pid != "0" && running.is_some() && running != inode("/proc/self/exe")
}

/// The device and inode of a file.
fn inode(path: &str) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|file| (file.dev(), file.ino()))
}

/// Writes a unit that starts this program from its current path.
fn write_unit() -> Result<(), CliError> {
    let program = std::env::current_exe()?;
    let path = Path::new(OWN_UNITS).join(UNIT);
    let text = unit_for(&program)?;
    fs::write(&path, text).map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error))
}

/// The unit's text for the program at this path, which is quoted as "Command lines" in `systemd.service(5)` describes.
fn unit_for(program: &Path) -> Result<String, CliError> {
    // systemd refuses these in the path of a program, even if they are escaped.
    let is_refused = |c: char| c.is_ascii_control() || ['"', '\'', '\\'].contains(&c);
    let Some(path) = program.to_str().filter(|path| !path.contains(is_refused)) else {
        return Err(CliError::failed(format!("systemd cannot start a program with the path {program:?}"))
            .hint("copy the program to /usr/local/bin/sensorctl, and run that"));
    };

    let escaped = path.replace('%', "%%");
    let word = if escaped.contains(' ') { format!("\"{escaped}\"") } else { escaped };
    Ok(TEXT.replace(PROGRAM, &word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_of_the_program_is_quoted_only_if_it_needs_that() {
        assert_eq!(unit_for(Path::new(PROGRAM)).unwrap(), TEXT);

        let unit = unit_for(Path::new("/opt/Kühlung 100%/sensorctl")).unwrap();
        for start in ["ExecStartPre=+", "ExecStart=", "ExecReload="] {
            assert!(unit.contains(&format!("\n{start}\"/opt/Kühlung 100%%/sensorctl\" ")), "{unit}");
        }
        for path in ["/opt/a\nUser=root/sensorctl", "/opt/it's/sensorctl", "/opt/a\\b/sensorctl"] {
            assert!(unit_for(Path::new(path)).is_err(), "{path}");
        }
    }
}
