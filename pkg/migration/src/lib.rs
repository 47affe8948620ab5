//! Converts configurations of Grafana Agent, Alloy, the OpenTelemetry Collector and Tempo to
//! spanmill's.
//!
//! [`convert`] parses a file into a tree of settings, finds the components that make metrics from
//! spans, and follows the pipeline from them to the receivers and exporters. Each setting collects its
//! notes for the [`Report`]; those without a note are reported as unknown.

mod alloy_syntax;
mod converter;
mod error;
mod listen_address;
mod output;
mod pipeline;
mod report;
mod setting;
mod tempo;
mod variables;

use settings::Problems;

use crate::converter::Converter;
pub use crate::error::ConvertError;
use crate::output::Yaml;
pub use crate::report::{Note, Outcome, Report};
use crate::setting::Dollars;

/// Maximum size of a file, in bytes. A Kubernetes ConfigMap holds 1 MiB.
const MAX_FILE_BYTES: usize = 2 << 20;

/// The program that a configuration was written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Grafana Agent in static mode, in YAML.
    AgentStatic,
    /// Grafana Agent in Flow mode, in River syntax.
    AgentFlow,
    /// Grafana Alloy.
    Alloy,
    /// The OpenTelemetry Collector, or a distribution such as Jaeger 2.
    Collector,
    /// Grafana Tempo.
    Tempo,
}

/// A file to convert.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    /// The program that the file was written for.
    pub format: Format,
    /// The name of the file, for messages.
    pub name: &'a str,
    /// The content of the file.
    pub text: &'a str,
    /// Whether listeners keep their addresses. Otherwise they listen on loopback.
    pub keep_listen_addresses: bool,
}

/// The result of checking a configuration with spanmill.
#[derive(Debug, Default)]
pub struct Findings {
    /// Errors that prevent a start.
    pub problems: Problems,
    /// Warnings, each starting with its location.
    pub warnings: Vec<String>,
}

/// Reads a configuration as spanmill does, given its name and text.
pub type Check<'a> = &'a dyn Fn(&str, &str) -> Findings;

/// The result of a conversion.
#[derive(Debug)]
pub struct Conversion {
    /// spanmill's configuration, in YAML. It contains the passwords of the original.
    pub config: String,
    /// What happened to each setting. It contains no passwords.
    pub report: Report,
}

impl Format {
    /// Returns the name of the program, for use in a sentence.
    fn program(self) -> &'static str {
        match self {
            Self::AgentStatic | Self::AgentFlow => "the Agent",
            Self::Alloy => "Alloy",
            Self::Collector => "the Collector",
            Self::Tempo => "Tempo",
        }
    }

    fn has_alloy_syntax(self) -> bool {
        matches!(self, Self::AgentFlow | Self::Alloy)
    }
}

/// Converts a configuration. Reads neither other files nor the environment.
///
/// # Errors
///
/// If the text is not in the given format, or has nothing to convert.
pub fn convert(input: &Input<'_>, check: Check<'_>) -> Result<Conversion, ConvertError> {
    if input.text.len() > MAX_FILE_BYTES {
        let message = "is larger than 2 MiB; pass only the part that handles traces";
        return Err(ConvertError::unusable(input, message));
    }
    let text = input.text.trim_start_matches('\u{feff}');
    let text = &text.replace("\r\n", "\n").replace('\r', "\n");
    let input = &Input { text, ..*input };
    let (config, mut report) =
        translate(input, check).map_err(|error| error.or_wrong_format(input))?;
    let mut config = config.to_text();
    let program = input.format.program();
    let mut header = format!("# Converted from a configuration of {program} by spanmillctl.\n");
    let variables = variables::names(&config);
    // Tempo's texts are copied as they are; all others have `$$` for a dollar sign.
    if input.format != Format::Tempo && !variables::needs_expansion(&config) {
        config = config.replace("$$", "$");
    } else if variables::needs_expansion(&config) {
        let mut message = "start spanmill and check-config with --config.expand-env".to_owned();
        if !variables.is_empty() {
            message.push_str(&format!(", and set {}", variables.join(", ")));
        }
        report.general(Outcome::ToDo, "environment variables", message);
        header.push_str("# It needs --config.expand-env.\n");
    }
    report_findings(&config, check, &mut report);
    report.sort();
    let config = header + &config;
    Ok(Conversion { config, report })
}

fn translate(input: &Input<'_>, check: Check<'_>) -> Result<(Yaml, Report), ConvertError> {
    let mut converter = Converter::new(input);
    let root = match input.format {
        Format::Tempo => return tempo::convert(input, check),
        Format::AgentStatic => {
            // The Agent replaces variables only with a flag, which a file with variables needs.
            let dollars = match variables::needs_expansion(input.text) {
                true => Dollars::Variables,
                false => Dollars::Literal,
            };
            let root = setting::read_yaml(input.name, input.text, dollars)?;
            converter.agent_static(&root)?;
            root
        }
        Format::AgentFlow | Format::Alloy => {
            let mut root = alloy_syntax::parse(input.name, input.text)?;
            pipeline::alloy::resolve_files(&mut root);
            converter.pipeline(&pipeline::alloy::read(&root))?;
            root
        }
        Format::Collector => {
            let root = pipeline::collector::parse(input)?;
            converter.pipeline(&pipeline::collector::read(&root))?;
            root
        }
    };
    let (config, mut report) = converter.finish();
    report.notes.extend(root.take_notes());
    Ok((config, report))
}

/// Reports the values of the new configuration that spanmill does not accept.
fn report_findings(config: &str, check: Check<'_>, report: &mut Report) {
    const NAME: &str = "the new configuration";
    let findings = check(NAME, &variables::mask(config));
    for problem in &findings.problems {
        if !variables::is_at_variable(problem) {
            let message = format!("correct it in {NAME}: {}", problem.message);
            report.general(Outcome::ToDo, &problem.path, message);
        }
    }
    for warning in findings.warnings {
        let message = warning.split_once(": ").map_or("", |(_, message)| message);
        report.general(Outcome::ToDo, NAME, message);
    }
}

#[cfg(test)]
mod tests;
