use clap::CommandFactory as _;

use super::*;

/// Command lines of the released versions. Each is split where `--url` can stand, and has the tenant that it names.
const RELEASED: [(&str, &str, Option<&str>); 22] = [
    (
        "cardinality",
        "acme --json --limit 5 --drop a --drop b --enable host-info --for 1s",
        Some("acme"),
    ),
    ("cardinality --json acme", "", Some("acme")),
    ("overrides", "acme --json", Some("acme")),
    ("overrides --json acme", "", Some("acme")),
    ("overrides", "help", Some("help")),
    ("overrides", "-- set", Some("set")),
    ("prepare-downscale --cancel", "", None),
    (
        "query {} --since 1m --step 1s --limit 1 --width 9",
        "--tenant a|b --json",
        Some("a|b"),
    ),
    ("query --tenant=acme --instant", "{}", Some("acme")),
    ("read-only", "--show", None),
    ("ready", "", None),
    (
        "red --interval 1s --wait 1s --kinds all",
        "--tenant acme",
        Some("acme"),
    ),
    ("red", "cart --json", None),
    ("ring", "--json", None),
    ("ring forget", "g1 --json", None),
    ("kafka", "--json", None),
    ("status --tenant acme", "--json", Some("acme")),
    ("tenant acme", "--json", Some("acme")),
    ("tenant", "-- delete", Some("delete")),
    ("tenant delete", "--yes acme --json", Some("acme")),
    ("tenant allow acme --json", "", Some("acme")),
    ("tenants --sort lag --limit 1 --after 1:a", "--json", None),
];

fn parse(line: &str) -> Args {
    let words = std::iter::once("spanmillctl").chain(line.split_whitespace());
    Args::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"))
}

/// Returns the target of a command line. The value of each variable in `set` is its name.
fn target(line: &str, set: &[&str]) -> anyhow::Result<Target> {
    parse(line).target(|name| set.contains(&name).then(|| name.to_owned()))
}

#[test]
fn command_line_is_consistent() {
    Args::command().debug_assert();
}

#[test]
fn released_spellings_name_the_same_server_tenant_and_format() {
    for (before, after, tenant) in RELEASED {
        for (line, url) in [
            (format!("{before} --url u {after}"), "u"),
            (format!("--url=u {before} {after}"), "u"),
            (format!("{before} {after}"), "SPANMILL_URL"),
        ] {
            let target = target(&line, &["SPANMILL_URL"]).unwrap();
            assert_eq!(
                (target.url.as_deref(), target.tenant.as_deref()),
                (Some(url), tenant),
                "{line}"
            );
            let is_json = format!("{:?}", parse(&line)).contains("json: true");
            assert_eq!(is_json, line.contains("--json"), "{line}");
        }
    }
}

#[test]
fn commands_without_a_server_keep_their_flags() {
    for line in [
        "check-config a.yaml --config.expand-env",
        "compare a b --tenant-a x --tenant-b y --range 1h",
        "convert --from alloy a --select b -o c --keep-listen-addresses",
        "create-cluster-secret keys --metadata {}",
        "explain stale_duration",
        "hash-credential --token",
        "hash-credential --generate",
        "reference metrics.md",
        "spool data --destination a --json",
        "trace-span - --tenant a --config.file b --own-settings c --config.expand-env --now 2026-01-31T12:00:00Z --json",
    ] {
        target(line, &["SPANMILL_URL", "SPANMILL_TENANT"]).unwrap();
    }
}

#[test]
fn every_command_takes_its_tenant_in_the_same_ways() {
    let commands = "cardinality, missing cart, overrides, overrides history, overrides rollback 1, overrides set a=1, \
                    overrides unset a, query {}, red, status, tenant, tenant allow, trace 1f, trace-span -";
    for command in commands.split(", ") {
        for (line, want) in [
            (format!("--tenant acme {command}"), "acme"),
            (format!("{command} --tenant acme"), "acme"),
            (command.to_owned(), "SPANMILL_TENANT"),
        ] {
            assert_eq!(
                target(&line, &["SPANMILL_TENANT"]).unwrap().tenant.unwrap(),
                want,
                "{line}"
            );
        }
        assert_eq!(target(command, &[]).unwrap(), Target::default());
    }
}

#[test]
fn more_specific_sources_take_precedence() {
    let target = |line| {
        target(
            line,
            &["SPANMILL_URL", "SPANMILL_READY_URL", "SPANMILL_TENANT"],
        )
        .unwrap()
    };
    assert_eq!(target("ready").url.unwrap(), "SPANMILL_READY_URL");
    assert_eq!(target("ready --url u").url.unwrap(), "u");
    assert_eq!(target("status").url.unwrap(), "SPANMILL_URL");
    assert_eq!(target("tenant acme").tenant.unwrap(), "acme");
}

#[test]
fn help_lists_the_tenant_option_unless_the_command_rejects_it() {
    for (command, takes_tenant) in [
        ("compare a b", false),
        ("log-level", false),
        ("prepare-downscale", false),
        ("read-only", false),
        ("spool data", false),
        ("status", true),
    ] {
        let line = format!("spanmillctl {command} --help");
        let help = Args::try_parse_from(line.split(' '))
            .unwrap_err()
            .to_string();
        assert_eq!(help.contains("--tenant <"), takes_tenant, "{help}");
        for line in [
            format!("--tenant a {command}"),
            format!("{command} --tenant a"),
        ] {
            assert_eq!(target(&line, &[]).is_ok(), takes_tenant, "{line}");
        }
    }
}

#[test]
fn unclear_tenants_are_rejected() {
    for (line, want) in [
        ("tenant delete --yes", "name its tenant with --tenant"),
        ("tenant delete a --tenant b --yes", "two tenants"),
        ("overrides histroy --tenant b", "two tenants"),
        ("overrides set a=1 --tenant a --on-plan b", "selects many"),
        ("read-only --tenant a", "does not take --tenant"),
    ] {
        let error = target(line, &["SPANMILL_TENANT"]).unwrap_err().to_string();
        assert!(error.contains(want), "{line}: {error}");
    }
}
