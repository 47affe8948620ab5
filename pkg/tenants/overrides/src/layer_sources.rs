//! The inputs of the settings of all tenants: the configuration of the process and the runtime
//! file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use settings::expand_env::expand;
use settings::{Node, Place, Problem, Problems};
use tenant_config::layout::fill_blank_blocks;
use tenant_config::remote_write::Author;
use tenant_config::remote_write::allowed_addresses::AllowedAddresses;

use crate::config::OverridesConfig;
use crate::layer::{Layer, path_in_process_block};
use crate::likely_mistakes::in_layer_alone;
use crate::named_secrets::{NamedSecret, SecretValues};
use crate::operator_layer::OperatorRules;
use crate::tempo_flat_keys;

/// Path of the settings for all tenants.
const DEFAULTS: &[&str] = &["overrides", "defaults"];

/// Path of the setting that names the runtime file.
const RUNTIME_FILE: &str = "overrides.per_tenant_override_config";

/// Keys that Tempo's flat format and the nested format both have at the top level.
const SAME_IN_BOTH: [&str; 2] = ["cost_attribution", "forwarders"];

/// The layers from the configuration, and how to read the runtime file on top of them.
#[derive(Clone, Debug)]
pub struct OverridesSources {
    pub(crate) process: Arc<Layer>,
    pub(crate) defaults: Arc<Layer>,
    pub(crate) runtime_file: Option<PathBuf>,
    pub(crate) period: Duration,
    pub(crate) allowed_addresses: Arc<AllowedAddresses>,
    pub(crate) forwarders: Arc<BTreeSet<String>>,
    pub(crate) secrets: BTreeMap<String, NamedSecret>,
    pub(crate) secrets_directory: Option<PathBuf>,
    pub(crate) expand_env: bool,
    /// Where the last valid settings are saved; `None` if they are not.
    pub(crate) data_dir: Option<PathBuf>,
    pub(crate) saves_secrets: bool,
    /// Location of the setting that names the runtime file.
    named_at: Place,
}

impl OverridesSources {
    /// Reads the tenant settings in the configuration: parts of the `metrics_generator` block, and
    /// `overrides`.
    ///
    /// # Errors
    ///
    /// All problems in these parts.
    pub fn from_config(root: &Node, config: &OverridesConfig) -> Result<Self, Problems> {
        let nothing = Node::empty(root.place().clone());
        let block = |keys: &[&str]| {
            root.get_path(keys)
                .filter(|node| node.is_mapping())
                .unwrap_or(&nothing)
        };
        let process = Layer::from_process(block(&["metrics_generator"]));
        let defaults = Layer::from_overrides(
            block(&["overrides", "defaults"]),
            "overrides.defaults",
            Author::Operator,
        )
        .and_then(|layer| layer.reject_plan("overrides.defaults"));
        let (process, defaults) = match (process, defaults) {
            (Ok(process), Ok(defaults)) => (process, defaults),
            (process, defaults) => {
                let mut problems = Problems::new();
                problems.extend(process.err().into_iter().flatten());
                problems.extend(defaults.err().into_iter().flatten());
                return problems.or(()).and(Err(Problems::new()));
            }
        };
        let file = &config.per_tenant_override_config;
        Ok(Self {
            process: Arc::new(process),
            defaults: Arc::new(defaults),
            runtime_file: (!file.as_os_str().is_empty()).then(|| file.clone()),
            period: config.per_tenant_override_period,
            allowed_addresses: Arc::new(config.remote_write_allowed_addresses.clone()),
            forwarders: Arc::default(),
            secrets: config.secrets.clone(),
            secrets_directory: Some(config.secrets_directory.clone())
                .filter(|path| !path.as_os_str().is_empty()),
            expand_env: false,
            data_dir: None,
            saves_secrets: config.last_valid_includes_secrets,
            named_at: root.locate(RUNTIME_FILE).clone(),
        })
    }

    /// Saves the last valid settings in a directory, for a start with an invalid runtime file.
    #[must_use]
    pub fn saving_in(mut self, data_dir: PathBuf) -> Self {
        self.data_dir = Some(data_dir);
        self
    }

    /// Returns warnings about the keys that are always ignored, for the log.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let layers = [(&self.process, ""), (&self.defaults, "overrides.defaults")];
        layers
            .into_iter()
            .flat_map(|(layer, path)| layer.ignored().into_iter().map(|key| key.warning(path)))
    }

    /// Returns those warnings of [`inspect`](crate::inspect) about the main file that need no other file.
    pub fn warnings_without_files(&self) -> Vec<String> {
        let process = in_layer_alone(&self.process).into_iter();
        let process = process.map(|it| (path_in_process_block(&it.path), it));
        let defaults = in_layer_alone(&self.defaults).into_iter();
        let defaults = defaults.map(|it| (format!("overrides.defaults.{}", it.path), it));
        let all = process.chain(defaults);
        all.map(|(path, it)| Problem { path, ..it }.summary())
            .collect()
    }

    /// Moves keys of Tempo's flat overrides format, in the `overrides` block or its `defaults`, to
    /// where the nested format has them. Blank blocks there become `{}`, because `--print-config`
    /// would show them as null, which means something else.
    ///
    /// Returns a problem for each key that is set in both formats.
    pub fn nest_flat_keys(root: &mut Node) -> Problems {
        let mut problems = Problems::new();
        for (block, below) in [(&["overrides"][..], Some("defaults")), (DEFAULTS, None)] {
            let Some(node) = root.get_path_mut(block) else {
                continue;
            };
            let mut taken = tempo_flat_keys::take_flat_keys(node);
            if below.is_some() {
                let both = SAME_IN_BOTH.into_iter();
                taken.extend(both.filter_map(|key| Some((Vec::new(), node.remove(key)?))));
            }
            for (blocks, _) in &mut taken {
                blocks.splice(0..0, below);
            }
            problems.extend(tempo_flat_keys::nest(node, taken, &block.join(".")));
        }
        if let Some(defaults) = root.get_path_mut(DEFAULTS) {
            fill_blank_blocks(defaults);
        }
        problems
    }

    /// Sets the names of the configured forwarders. Tenants may use no others. Default: none.
    pub fn set_forwarders(&mut self, names: impl IntoIterator<Item = String>) {
        self.forwarders = Arc::new(names.into_iter().collect());
    }

    /// Sets whether `${NAME}` in the runtime file is replaced by an environment variable. Default:
    /// false.
    pub fn expand_env(&mut self, expand: bool) {
        self.expand_env = expand;
    }

    /// Returns the rules for documents of operators. Reads the files of secrets.
    pub(crate) fn operator_rules(&self) -> OperatorRules {
        OperatorRules {
            secrets: Arc::new(SecretValues::read(
                &self.secrets,
                self.secrets_directory.clone(),
            )),
            allowed_addresses: Arc::clone(&self.allowed_addresses),
            forwarders: Arc::clone(&self.forwarders),
        }
    }

    /// Reads the runtime file, if one is configured.
    pub(crate) fn read(&self) -> Result<Option<String>, Problems> {
        let Some(path) = &self.runtime_file else {
            return Ok(None);
        };
        let text = settings::read_text(path).map_err(|found| self.located(found))?;
        if !self.expand_env {
            return Ok(Some(text));
        }
        let name = path.display().to_string();
        let expanded = expand(&name, &text, |name| std::env::var(name).ok())?;
        Ok(Some(expanded.text))
    }

    /// Adds the location of the setting that names the file to problems without a location.
    fn located(&self, found: Problems) -> Problems {
        let mut problems = Problems::new();
        problems.extend(found.into_iter().map(|problem| match &problem.place {
            Some(_) => problem,
            None => Problem::new(RUNTIME_FILE, problem.message).at(self.named_at.clone()),
        }));
        problems
    }
}
