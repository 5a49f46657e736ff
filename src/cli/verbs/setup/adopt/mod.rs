//! `sensorctl setup --adopt`: turns a gateway from `init` or `join` into the service, with its key, data and settings.
//!
//! Invariant: at most one of the two copies can start, and the former one keeps its data until the service has all of
//! it. After an interruption, the same command resumes.

mod former;
mod settings;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::client::home::Home;
use crate::error::{CliError, Kind};
use crate::local::process;
use crate::print::output::print_note;
use crate::verbs::gateway_file;
use crate::verbs::setup::account::{Account, USER};
use crate::verbs::setup::data::DataDir;
use crate::verbs::setup::file::ConfigFile;
use crate::verbs::setup::machine::Machine;
use crate::verbs::setup::service::Service;
use sensorctl_config::{NodeConfig, Overrides, drop_ins};
use sensorctl_runtime::access::Identity;

use former::Former;
use settings::Settings;

const UNCHANGED: &str = "nothing was changed";

/// A gateway that is about to become the service.
pub(super) struct Adoption {
    former: Former,
    config: NodeConfig,
    data_dir: PathBuf,
    settings: Settings,
}

impl Adoption {
    /// Finds the gateway, and checks that it can become the service. It changes nothing. `None` if that is done already.
    pub(super) fn plan(
        home: &Home,
        name: Option<&str>,
        machine: &Machine,
        force: bool,
    ) -> Result<Option<Self>, CliError> {
        let Some(former) = Former::find(home, name)? else { return Ok(None) };
        let path = former.config_file();
        let config = NodeConfig::load(&path, &Overrides::default())
            .and_then(|config| config.require_all_files().map(|()| config))
            .map_err(|error| CliError::new(Kind::Config, error.to_string()).hint(UNCHANGED))?;
        let data_dir = config.data_dir.clone().filter(|dir| Identity::exists(dir)).ok_or_else(|| {
            CliError::failed(format!("{} has no data directory with its key", former.node.id))
                .hint("correct node.data_dir; or join anew with `sudo sensorctl setup --join TOKEN`")
        })?;
        let (folder, account) = (&former.node.dir, Account::find(machine)?);
        let drop_ins = drop_ins::read(&former.node.config_file());
        let settings = Settings::convert(&fs::read_to_string(&path)?, folder, account)
            .and_then(|own| drop_ins.iter().try_fold(own, |all, file| all.with_drop_in(file, folder, account)))
            .ok_or_else(|| CliError::failed(format!("{} cannot be converted; {UNCHANGED}", path.display())))?;
        process::refuse_started_by_hand([&former.node], UNCHANGED)?;

        let mut obstacles = BTreeSet::from_iter(settings.obstacles.iter().map(String::as_str));
        if machine.is_started && !Service::of(machine).has_systemd {
            obstacles.insert("systemd does not run on this machine, so nothing would start the gateway");
        }
        if !obstacles.is_empty() {
            let list = Vec::from_iter(obstacles).join("\n  ");
            let why = format!("this would not work once {} is the service:\n  {list}", former.node.id);
            if !force && !former.is_retired() {
                let hint =
                    format!("{UNCHANGED}; correct {}, or add --force and do the rest afterwards", path.display());
                return Err(CliError::failed(why).hint(hint));
            }
            print_note(&format!("warning: {why}"));
        }
        Ok(Some(Self { former, config, data_dir, settings }))
    }

    /// Stops the gateway, and gives its files to the service, which is left stopped.
    pub(super) async fn run(self, file: &ConfigFile, data: &DataDir, service: &Service) -> Result<(), CliError> {
        let Self { former, config, data_dir, settings } = &self;
        let name = &former.node.id;

        if !(former.is_retired() && data.has_copy_of(data_dir)) {
            if !former.is_retired() {
                require_unused(file, data)?;
                require_free_names(file, settings)?;
            }
            process::stop(&[&former.node]).await;
            self.copy(file, data).map_err(|error| {
                let again = format!("{name} is stopped, and has all its data; run this again");
                let back =
                    format!(", or `sensorctl cluster start --name {} --detach` as its user", former.cluster.name);
                error.hint(if former.is_retired() { again } else { again + &back })
            })?;
            file.mark_as_member()?;
            for (name, text) in &settings.drop_ins {
                file.write_drop_in(name, text)?;
            }
            file.take_over(&settings.text)?;
            data.admit_copy(&config.params)?;
        }
        if data.is_admitted() {
            if data.is_founded() {
                print_note(&format!(
                    "the data of the service's own gateway is set aside in {}/before-*",
                    data.path().display()
                ));
            }
            service.stop().await?;
            data.switch_cluster()?;
        }

        former.unlist(&gateway_file::api_in(&former.config_file()).unwrap_or_else(|| former.node.api.clone()))?;
        // A folder that the user has chosen may hold other files too.
        if is_real_folder(data_dir) && *data_dir == former.node.dir.join("data") {
            former.delete_data()?;
        } else {
            print_note(&format!(
                "the copy in {} is no longer used; delete it, since it has the key",
                data_dir.display()
            ));
        }
        print_note(&format!(
            "{name} has moved to {} and {}. It and its commands run as the user {USER}, so administer it with sudo",
            file.path().display(),
            data.path().display()
        ));
        Ok(())
    }

    /// Copies the files of the stopped gateway, and then makes it unable to start.
    fn copy(&self, file: &ConfigFile, data: &DataDir) -> Result<(), CliError> {
        let _lock = data.stage_copy_of(&self.data_dir)?;
        for name in &self.settings.files {
            file.copy_beside(&self.former.node.dir.join(name), name)?;
        }
        self.former.retire()
    }
}

fn is_real_folder(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|found| found.is_dir())
}

/// Fails unless the service's gateway is still as the package has installed it: alone, and with its first settings.
fn require_unused(file: &ConfigFile, data: &DataDir) -> Result<(), CliError> {
    let is_alone = data.roster()?.members().len() <= 1 && !data.is_admitted() && !file.member_file().exists();
    if is_alone && file.is_unchanged() {
        return Ok(());
    }
    let folder = file.path().parent().unwrap_or(file.path()).display();
    Err(CliError::failed(format!("the service is already another gateway; {UNCHANGED}")).hint(format!(
        "to give that one up: `sudo systemctl stop sensorctl`, move {folder} and {} away, and run this again",
        data.path().display()
    )))
}

/// Fails if a drop-in file of the service would be replaced by one with other settings.
fn require_free_names(file: &ConfigFile, settings: &Settings) -> Result<(), CliError> {
    for (name, text) in &settings.drop_ins {
        let path = drop_ins::folder(file.path()).join(name);
        if fs::read_to_string(&path).is_ok_and(|present| present != *text) {
            let why = format!("{} exists, and differs from the gateway's file of that name", path.display());
            return Err(CliError::failed(why).hint(format!("{UNCHANGED}; delete one of the two, and run this again")));
        }
    }
    Ok(())
}
