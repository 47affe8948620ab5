//! Settings of a cluster that the Helm chart passes as environment variables.
//!
//! Version 0.1.0 ignores an unknown variable, but rejects an unknown key. So a pod of that version
//! that restarts during an upgrade can still read the configuration file of the new chart.

use std::{fs, io};

use app::FlagSetting;
use clap::Args;

use crate::tempo_flags::HEADING;

/// Flags for settings in `memberlist` that Tempo does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct ClusterFlags {
    /// Name of this installation, such as its Kubernetes namespace.
    #[arg(
        long = "memberlist.installation",
        env = "SPANMILL_INSTALLATION",
        hide_env_values = true,
        value_name = "NAME",
        help_heading = HEADING
    )]
    installation: Option<String>,

    /// File with the value of `memberlist.min_generators`. It is ignored if it does not exist.
    #[arg(
        long = "memberlist.min-generators-file",
        env = "SPANMILL_MIN_GENERATORS_FILE",
        hide_env_values = true,
        value_name = "FILE",
        value_parser = content,
        help_heading = HEADING
    )]
    min_generators: Option<String>,
}

impl ClusterFlags {
    /// Returns the settings that were set by flags. An empty value sets nothing.
    pub(crate) fn settings(&self) -> Vec<FlagSetting> {
        let installation = self.installation.iter().filter(|name| !name.is_empty());
        let installation = installation.map(|name| FlagSetting {
            flag: format!("--memberlist.installation={name}"),
            path: &["memberlist", "installation"],
            // Without quotes, YAML would read a name such as 123 as a number.
            value: format!("'{}'", name.replace('\'', "''")),
        });
        let min_generators = self.min_generators.iter().filter(|text| !text.is_empty());
        let min_generators = min_generators.map(|number| FlagSetting {
            flag: "--memberlist.min-generators-file".to_owned(),
            path: &["memberlist", "min_generators"],
            value: number.clone(),
        });
        installation.chain(min_generators).collect()
    }
}

/// Reads a file. A missing one is empty, because a rollback of the chart removes it from running pods.
fn content(path: &str) -> io::Result<String> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => Ok(read?.trim().to_owned()),
    }
}
