//! Runs the programs in `integration/java` with OpenTelemetry's Java agent.

use crate::needs;

/// Returns the command line that runs a source file with the agent.
///
/// # Errors
///
/// If a JDK or the agent is missing.
pub fn with_agent(source: &str) -> anyhow::Result<Vec<String>> {
    // Running a source file takes a compiler.
    let java = needs::program("javac")?.with_file_name("java");
    let what = "the Java agent of OpenTelemetry, which `make test` fetches with Maven";
    let agent = needs::tool_file("opentelemetry-javaagent.jar", what)?;
    Ok(vec![
        java.display().to_string(),
        // The faster of the two JIT compilers halves the CPU time of the start.
        "-XX:TieredStopAtLevel=1".to_owned(),
        // With an agent, the JVM warns that it cannot share all classes.
        "-Xshare:off".to_owned(),
        // Otherwise the agent takes a source file's run for the compiler, and stays off.
        "-Dotel.javaagent.enabled=true".to_owned(),
        format!("-javaagent:{}", agent.canonicalize()?.display()),
        format!("{}/java/{source}", env!("CARGO_MANIFEST_DIR")),
    ])
}
