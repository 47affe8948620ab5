//! Checks the TLS settings of receivers.

use server::TlsConfig;
use settings::Problem;

/// Returns the problems that can be found without reading the files. `path` is the path of the
/// receiver.
pub(super) fn problems(path: &str, tls: Option<&TlsConfig>) -> Vec<Problem> {
    let Some(tls) = tls else {
        return Vec::new();
    };
    let mut problems = Vec::new();
    for (name, text, file) in [
        ("cert", &tls.cert_pem, &tls.cert_file),
        ("key", &tls.key_pem, &tls.key_file),
    ] {
        if !text.is_empty() && !file.as_os_str().is_empty() {
            problems.push(Problem::new(
                format!("{path}.tls.{name}_pem"),
                format!("{name}_file is set as well; keep one"),
            ));
        }
    }
    if tls.client_ca_file_reload && tls.reload_interval.is_zero() {
        problems.push(Problem::new(
            format!("{path}.tls.client_ca_file_reload"),
            "needs a reload_interval above 0s",
        ));
    }
    problems
}

/// Returns the settings without effect, and whether each is present.
pub(super) fn without_effect(tls: Option<&TlsConfig>) -> [(&'static str, bool); 3] {
    let is_present = |check: fn(&TlsConfig) -> bool| tls.is_some_and(check);
    [
        (
            "tls.ca_file",
            is_present(|tls| !tls.ca_file.as_os_str().is_empty()),
        ),
        ("tls.ca_pem", is_present(|tls| !tls.ca_pem.is_empty())),
        (
            "tls.include_system_ca_certs_pool",
            is_present(|tls| tls.include_system_ca_certs_pool),
        ),
    ]
}
