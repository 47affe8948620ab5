//! Settings of a cluster that the Helm chart passes as environment variables.
//!
//! Earlier versions ignore an unknown variable, but reject an unknown key. So a pod of such a version
//! that restarts during an upgrade can still read the configuration file of the new chart.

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
        installation.collect()
    }
}
