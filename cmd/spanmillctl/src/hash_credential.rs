//! `spanmillctl hash-credential`: hashes a bearer token or password for the configuration.

use std::io::{IsTerminal as _, Read as _};

use anyhow::{Context as _, ensure};
use server::authentication::{hash_password, hash_token, new_token};

use self::hidden_input::HiddenInput;

mod hidden_input;

const NOT_UTF8: &str = "cannot read standard input as UTF-8; save the file in that encoding";

/// Reads a password or bearer token from standard input and prints its hash.
///
/// A terminal does not show what you type.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Hash a bearer token, for the setting `bearer_hash`. Without this flag the input is a
    /// password, for `password_hash`
    #[arg(long, conflicts_with = "generate")]
    token: bool,

    /// Create a random bearer token and print it with its hash, without reading any input
    #[arg(long)]
    generate: bool,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<String> {
    if args.generate {
        let token = new_token()?;
        return Ok(format!(
            "token: {token}\nbearer_hash: {}\n",
            hash_token(&token)
        ));
    }
    let mut input = std::io::stdin();
    if input.is_terminal() {
        return hash(args, &ask(if args.token { "token" } else { "password" })?);
    }
    let mut text = String::new();
    input.read_to_string(&mut text).context(NOT_UTF8)?;
    hash(args, &text)
}

/// Asks for the secret twice, because typing errors cannot be seen.
fn ask(name: &str) -> anyhow::Result<String> {
    let terminal = HiddenInput::start().context("cannot hide the input of the terminal")?;
    let secret = terminal.read_line(&format!("{name}: "))?;
    let secret = secret.filter(|secret| !secret.is_empty());
    let secret = secret.with_context(|| format!("no {name} was typed"))?;
    ensure!(
        !secret.contains(|key: char| key.is_control() && key != '\t'),
        "the {name} contains a control key, such as an arrow; type it again without"
    );
    let again = terminal.read_line(&format!("{name} again (Ctrl-D skips this): "))?;
    ensure!(
        again.is_none_or(|again| again == secret),
        "the two {name}s differ; run the command again"
    );
    Ok(secret)
}

fn hash(args: &Args, text: &str) -> anyhow::Result<String> {
    // `echo` and editors add line ends and a byte-order mark, which are not part of the secret.
    let text = text.trim_start_matches('\u{feff}');
    let (line, rest) = text.split_once(['\n', '\r']).unwrap_or((text, ""));
    ensure!(
        rest.trim().is_empty(),
        "standard input has more than one line"
    );
    // A header loses the spaces around a token, but a password keeps them.
    let secret = if args.token { line.trim() } else { line };
    ensure!(!secret.is_empty(), "standard input is empty");
    ensure!(!secret.contains('\0'), "{NOT_UTF8}");
    let hash = if args.token {
        hash_token(secret)
    } else {
        hash_password(secret)?
    };
    Ok(hash + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_is_hashed_without_its_end() {
        let token = Args {
            token: true,
            generate: false,
        };
        let want = format!("{}\n", hash_token("s3cret"));
        for text in ["s3cret", "s3cret\n", "s3cret\r\n", "\u{feff}s3cret \r\n \n"] {
            assert_eq!(hash(&token, text).unwrap(), want);
        }
        for text in ["", "\n", "two\nlines\n", "two\rlines", "u\0t\0f\0"] {
            assert!(hash(&token, text).is_err(), "{text:?}");
        }
        let password = Args {
            token: false,
            generate: false,
        };
        assert!(hash(&password, "x").unwrap().starts_with("$argon2id$"));
    }

    #[test]
    fn generated_token_comes_with_its_hash() {
        let args = Args {
            token: false,
            generate: true,
        };
        let text = run(&args).unwrap();
        let token = text
            .lines()
            .next()
            .unwrap()
            .strip_prefix("token: ")
            .unwrap();
        assert_eq!(token.len(), 43);
        assert!(text.contains(&format!("bearer_hash: {}\n", hash_token(token))));
    }
}
