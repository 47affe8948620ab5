//! Converts configurations of Grafana Agent, Alloy, the OpenTelemetry Collector and Tempo to
//! spanmill's.
//!
//! [`convert`] parses a file into a tree of settings, finds the components that make metrics from
//! spans, and follows the pipeline from them to the receivers and exporters. Each setting collects its
//! notes for the [`Report`]; those without a note are reported as unknown.

mod alloy_syntax;
mod converter;
mod documents;
mod error;
mod listen_address;
mod merge;
mod merging_rules;
mod output;
mod pipeline;
mod repair;
mod report;
mod setting;
mod tempo;
mod variables;

use settings::Problems;

use crate::converter::Converter;
pub use crate::error::ConvertError;
use crate::merge::Part;
use crate::output::Yaml;
pub use crate::report::{Note, Outcome, Report};
use crate::setting::Dollars;

/// Maximum size of a file, in bytes. A Kubernetes ConfigMap holds 1 MiB.
const MAX_FILE_BYTES: usize = 2 << 20;

/// Maximum number of files.
const MAX_FILES: usize = 100;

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

/// A file of a configuration.
#[derive(Clone, Copy, Debug)]
pub struct File<'a> {
    /// The name, for messages.
    pub name: &'a str,
    /// The content.
    pub text: &'a str,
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
    /// Files that are merged into it, in this order.
    pub further: &'a [File<'a>],
    /// Names that choose among several configurations in a file, or among its connectors.
    pub select: &'a [String],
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
    let parts = read_files(input).map_err(|error| error.or_wrong_format(input))?;
    // The names that chose no configuration must be those of connectors.
    let mut select = input.select.to_vec();
    select.retain(|name| !parts.iter().any(|part| part.document.is_named(name)));
    let text = parts.first().map_or("", |part| &part.document.text);
    let input = &Input {
        text,
        select: &select,
        ..*input
    };
    let (config, mut report) =
        translate(input, &parts, check).map_err(|error| error.or_wrong_format(input))?;
    let program = input.format.program();
    let render = |config: &Yaml| {
        let text = config.to_text();
        // Tempo's texts are copied as they are; all others have `$$` for a dollar sign.
        if input.format == Format::Tempo || variables::needs_expansion(&text) {
            text
        } else {
            text.replace("$$", "$")
        }
    };
    let config = repair::repair(config, render, check, &mut report).map_err(|problem| {
        let message = format!(
            "has a setting that spanmill rejects and cannot leave out: {}: {}",
            problem.path, problem.message
        );
        ConvertError::unusable(input, message)
    })?;
    let mut header = format!("# Converted from a configuration of {program} by spanmillctl.\n");
    if variables::needs_expansion(&config) {
        let variables = variables::names(&config);
        let mut message = "start spanmill and check-config with --config.expand-env".to_owned();
        if !variables.is_empty() {
            message.push_str(&format!(", and set {}", variables.join(", ")));
        }
        report.general(Outcome::ToDo, "environment variables", message);
        header.push_str("# It needs --config.expand-env.\n");
    }
    let mut names = vec![input.name];
    names.extend(input.further.iter().map(|file| file.name));
    report.finish(&names);
    let config = header + &config;
    Ok(Conversion { config, report })
}

/// Returns the configurations in all files.
fn read_files<'a>(input: &Input<'a>) -> Result<Vec<Part<'a>>, ConvertError> {
    if input.further.len() >= MAX_FILES {
        return Err(ConvertError::unusable(
            input,
            format!("is one of more than {MAX_FILES} files; pass fewer"),
        ));
    }
    let first = File {
        name: input.name,
        text: input.text,
    };
    let mut parts = Vec::new();
    for (&File { name, text }, file) in [&first].into_iter().chain(input.further).zip(0..) {
        if text.len() > MAX_FILE_BYTES {
            let message = "is larger than 2 MiB; pass only the part that handles traces";
            return Err(ConvertError::unusable(&Input { name, ..*input }, message));
        }
        let text = text.trim_start_matches('\u{feff}');
        let text = &text.replace("\r\n", "\n").replace('\r', "\n");
        let documents = documents::find(input, File { name, text })?;
        parts.extend(documents.into_iter().map(|document| Part {
            file,
            name,
            document,
        }));
    }
    documents::complete_values(&mut parts)?;
    Ok(parts)
}

fn translate(
    input: &Input<'_>,
    parts: &[Part<'_>],
    check: Check<'_>,
) -> Result<(Yaml, Report), ConvertError> {
    if matches!(input.format, Format::Tempo | Format::AgentStatic) {
        if parts.len() > 1 {
            let program = input.format.program();
            return Err(ConvertError::unusable(
                input,
                format!("cannot be merged with other files, because {program} reads only one"),
            ));
        }
        if let Some(name) = input.select.first() {
            return Err(ConvertError::unusable(
                input,
                format!("has no configuration {name:?} to select"),
            ));
        }
    }
    let version = parts
        .iter()
        .rev()
        .find_map(|part| part.document.collector_version);
    let mut converter = Converter::new(input, version);
    let mut about_files = Report::default();
    let root = match input.format {
        Format::Tempo => return tempo::convert(input, check),
        Format::AgentStatic => {
            // The Agent replaces variables only with a flag, which a file with variables needs.
            let dollars = if variables::needs_expansion(input.text) {
                Dollars::Variables
            } else {
                Dollars::Literal
            };
            let root = setting::read_yaml(input.name, input.text, dollars)?;
            converter.agent_static(&root)?;
            root
        }
        Format::AgentFlow | Format::Alloy => {
            let root = merge::alloy(input, parts)?;
            converter.pipeline(&pipeline::alloy::read(&root))?;
            root
        }
        Format::Collector => {
            let root = merge::collector(input, parts, &mut about_files)?;
            converter.pipeline(&pipeline::collector::read(&root))?;
            root
        }
    };
    let (config, mut report) = converter.finish();
    report.notes.extend(root.take_notes());
    report.notes.extend(about_files.notes);
    Ok((config, report))
}

#[cfg(test)]
mod tests;
