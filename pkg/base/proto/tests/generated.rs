//! The committed code is what the `.proto` files give.
//!
//! `make proto` runs this with `SPANMILL_GENERATE=1`, which writes it anew.

use std::collections::BTreeMap;
use std::path::Path;

use prost_build::Config;

const FILES: [&str; 12] = [
    "opentelemetry/proto/collector/trace/v1/trace_service.proto",
    "opentelemetry/proto/collector/metrics/v1/metrics_service.proto",
    "jaeger/api_v2/collector.proto",
    "zipkin/zipkin.proto",
    "google/rpc/status.proto",
    "google/rpc/error_details.proto",
    "prometheus/client/metrics.proto",
    "prometheus/write/v1.proto",
    "prometheus/write/v2.proto",
    "tempopb/generator.proto",
    "spanmill/v1/generator.proto",
    "spanmill/v1/homes.proto",
];

#[test]
fn committed_code_is_what_the_proto_files_give() -> Result<(), Box<dyn std::error::Error>> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let committed = package.join("src/generated");
    if std::env::var_os("SPANMILL_GENERATE").is_some() {
        std::fs::remove_dir_all(&committed)?;
        std::fs::create_dir(&committed)?;
        return generate(&package.join("proto"), &committed);
    }
    let fresh = tempfile::tempdir()?;
    generate(&package.join("proto"), fresh.path())?;
    let (committed, fresh) = (read(&committed)?, read(fresh.path())?);
    assert_eq!(
        committed.keys().collect::<Vec<_>>(),
        fresh.keys().collect::<Vec<_>>(),
        "run `make proto`"
    );
    for (name, content) in fresh {
        assert!(
            committed[&name] == content,
            "{name} is out of date: run `make proto`"
        );
    }
    Ok(())
}

/// Writes the messages, a file for each package, and their descriptors.
fn generate(root: &Path, out: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let mut compiler = protox::Compiler::new([root])?;
    compiler.include_imports(true).open_files(FILES)?;
    std::fs::write(
        out.join("descriptors.bin"),
        compiler.encode_file_descriptor_set(),
    )?;
    Config::new()
        // Comments of others are neither our docs nor sound doc tests.
        .disable_comments(["."])
        // Parts of what was received, not copies.
        .bytes([
            ".spanmill.v1.Pushes.messages",
            ".spanmill.v1.StatePatch.frame",
            ".spanmill.v1.TenantState.registry",
            ".spanmill.v1.TenantState.pushes",
            ".spanmill.v1.Increments.registry",
            ".spanmill.v1.Increments.original_registry",
            ".spanmill.v1.Increments.learned",
            ".spanmill.v1.HomeAnswer.learned",
            ".spanmill.v1.TenantState.learned",
            ".spanmill.v1.TenantState.activity",
            ".spanmill.v1.TenantState.positions",
            ".spanmill.v1.TenantState.edges",
            ".spanmill.v1.TenantState.requests",
        ])
        .out_dir(out)
        .include_file("messages.rs")
        .compile_fds(compiler.file_descriptor_set())?;
    Ok(())
}

/// The files of a directory by name.
fn read(directory: &Path) -> std::io::Result<BTreeMap<String, Vec<u8>>> {
    let files = std::fs::read_dir(directory)?.map(|entry| {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        Ok((name, std::fs::read(entry.path())?))
    });
    files.collect()
}
