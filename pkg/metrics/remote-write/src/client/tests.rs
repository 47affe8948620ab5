use serde_json::json;

use super::*;

mod authentication;
mod proxy;

fn config(document: serde_json::Value) -> EndpointConfig {
    serde_json::from_value(document).unwrap()
}

#[tokio::test]
async fn unreachable_destination_is_a_failure_whose_text_has_no_url() {
    // A socket that does not listen refuses connections, and no other test gets its port.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let port = closed.local_addr().unwrap().port();
    let url = format!("http://user:canary@127.0.0.1:{port}/w?token=canary");
    let client = Client::new(&config(json!({ "url": url })), Clock::manual(0)).unwrap();
    let Attempt::Failed {
        problem,
        retry_after: None,
        cause: FailureCause::NoResponse,
    } = client
        .send(&HeaderMap::new(), Protocol::V1, Bytes::new())
        .await
    else {
        panic!("the attempt did not fail");
    };
    assert!(problem.contains("refused"), "{problem}");
    assert!(!problem.contains("canary"), "{problem}");
}

mod tls {
    use std::sync::Arc;

    use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa};
    use rustls::ServerConfig;
    use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Serves one TLS connection with a certificate for `sink.example`, and responds to its first
    /// request with 204. Returns the port and the authority.
    pub(super) async fn server() -> (u16, String) {
        server_with(params()).await
    }

    fn params() -> CertificateParams {
        CertificateParams::new(vec!["sink.example".to_owned()]).unwrap()
    }

    /// As [`server`], with another self-signed certificate.
    async fn server_with(params: CertificateParams) -> (u16, String) {
        server_at(0, params).await
    }

    /// As [`server_with`], at this port, or at any free one if it is 0.
    async fn server_at(port: u16, params: CertificateParams) -> (u16, String) {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(
                vec![certificate.der().clone()],
                PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(key.serialize_der())),
            )
            .unwrap();
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", port))
            .await
            .unwrap();
        let port = listener.local_addr().unwrap().port();
        lifecycle::TaskGroup::new().spawn("test-server", async move {
            let (stream, _) = listener.accept().await.unwrap();
            drop(listener);
            let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
            let Ok(mut stream) = acceptor.accept(stream).await else {
                return;
            };
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap());
            }
            stream
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .await
                .unwrap();
            stream.flush().await.unwrap();
        });
        (port, certificate.pem())
    }

    /// Sends one request with these TLS settings; `CA` names the authority's
    /// file.
    async fn send_with(tls_config: serde_json::Value) -> Attempt {
        send_to(server().await, tls_config).await
    }

    async fn send_to((port, authority): (u16, String), tls_config: serde_json::Value) -> Attempt {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), authority).unwrap();
        let path = file.path().to_str().unwrap();
        let tls_config = tls_config.to_string().replace("CA", path);
        let tls_config: serde_json::Value = serde_json::from_str(&tls_config).unwrap();
        let config = config(json!({
            "url": format!("https://127.0.0.1:{port}/"),
            "tls_config": tls_config,
        }));
        let client = Client::new(&config, Clock::manual(0)).unwrap();
        client
            .send(&HeaderMap::new(), Protocol::V1, Bytes::new())
            .await
    }

    #[tokio::test]
    async fn certificate_is_checked_by_authority_and_name() {
        for (settings, trusted) in [
            (
                json!({"ca_file": "CA", "server_name": "sink.example"}),
                true,
            ),
            (
                json!({"ca_file": "CA", "server_name": "other.example"}),
                false,
            ),
            (json!({"ca_file": "CA"}), false),
            (json!({"insecure_skip_verify": true}), true),
            // The server speaks 1.3 only.
            (
                json!({"insecure_skip_verify": true, "min_version": "TLS13"}),
                true,
            ),
            (
                json!({"insecure_skip_verify": true, "max_version": "TLS12"}),
                false,
            ),
        ] {
            let attempt = send_with(settings.clone()).await;
            assert_eq!(
                attempt == Attempt::Delivered(None),
                trusted,
                "{settings}: {attempt:?}"
            );
        }
    }

    /// `openssl req -x509` makes a certificate that is an authority and the server's own.
    #[tokio::test]
    async fn certificate_that_is_itself_trusted_is_accepted_as_by_go() {
        let authority = || {
            let mut params = params();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params
        };
        let with_usage = |usage| {
            let mut params = authority();
            params.extended_key_usages = vec![usage];
            params
        };
        let valid_from = |year| {
            let mut params = authority();
            params.not_before = rcgen::date_time_ymd(year, 1, 1);
            params.not_after = rcgen::date_time_ymd(year + 1, 1, 1);
            params
        };
        let (expired, not_yet_valid) = (valid_from(2001), valid_from(3001));
        let (server_auth, client_auth) = (
            with_usage(ExtendedKeyUsagePurpose::ServerAuth),
            with_usage(ExtendedKeyUsagePurpose::ClientAuth),
        );
        let name = "sink.example";
        for (case, params, name, problem) in [
            ("authority", authority(), name, None),
            ("no authority", params(), name, None),
            ("for servers", server_auth, name, None),
            ("for clients", client_auth, name, Some("InvalidPurpose")),
            (
                "other name",
                authority(),
                "other.example",
                Some("not valid for name"),
            ),
            ("expired", expired, name, Some("expired")),
            ("not yet valid", not_yet_valid, name, Some("not valid yet")),
        ] {
            let settings = json!({"ca_file": "CA", "server_name": name});
            let attempt = send_to(server_with(params).await, settings).await;
            match (&attempt, problem) {
                (Attempt::Delivered(None), None) => {}
                (Attempt::Failed { problem: got, .. }, Some(want)) if got.contains(want) => {}
                _ => panic!("{case}: {attempt:?}"),
            }
        }
        // Another certificate with the same name is rejected.
        let (port, _) = server_with(authority()).await;
        let (_, other) = server_with(authority()).await;
        let attempt = send_to((port, other), json!({"ca_file": "CA", "server_name": name})).await;
        assert!(matches!(attempt, Attempt::Failed { .. }), "{attempt:?}");
    }

    #[tokio::test]
    async fn changed_authority_is_trusted_without_a_restart() {
        let (port, authority) = server().await;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), authority).unwrap();
        let config = config(json!({
            "url": format!("https://127.0.0.1:{port}/"),
            "tls_config": {"ca_file": file.path(), "server_name": "sink.example"},
        }));
        let client = Client::new(&config, Clock::manual(0)).unwrap();
        let send = async || {
            client
                .send(&HeaderMap::new(), Protocol::V1, Bytes::new())
                .await
        };
        assert_eq!(send().await, Attempt::Delivered(None));

        let (_, authority) = server_at(port, params()).await;
        std::fs::write(file.path(), authority).unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(send().await, Attempt::Delivered(None));
    }

    #[test]
    fn files_without_usable_certificates_or_keys_are_named() {
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = rcgen::CertificateParams::new(vec!["us.example".to_owned()])
            .unwrap()
            .self_signed(&key)
            .unwrap();
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = directory.path().join(name);
            std::fs::write(&path, text).unwrap();
            path.to_str().unwrap().to_owned()
        };
        let (pem, key) = (
            file("c.pem", &certificate.pem()),
            file("k.pem", &key.serialize_pem()),
        );
        let empty = file("empty.pem", "nothing");
        for (ca_file, cert_file, key_file, named) in [
            (&pem, &pem, &key, ""),
            (&empty, &pem, &key, "empty.pem holds no usable PEM"),
            (&pem, &empty, &key, "empty.pem holds no usable PEM"),
            (&pem, &key, &key, "k.pem holds no usable PEM"),
            (&pem, &pem, &empty, "empty.pem holds no usable PEM"),
            (&pem, &pem, &pem, "c.pem holds no usable PEM"),
        ] {
            let config = config(json!({
                "url": "https://sink.example/",
                "tls_config": {"ca_file": ca_file, "cert_file": cert_file, "key_file": key_file},
            }));
            // The same text inline in the settings.
            let read = |path: &String| std::fs::read_to_string(path).unwrap();
            let inline = super::config(json!({
                "url": "https://sink.example/",
                "tls_config": {"ca": read(ca_file), "cert": read(cert_file), "key": read(key_file)},
            }));
            let error = Client::new(&inline, Clock::manual(0)).err();
            assert_eq!(error.is_none(), named.is_empty(), "{error:?}");

            let error = Client::new(&config, Clock::manual(0)).err();
            let text = error.map(|error| error.to_string()).unwrap_or_default();
            assert!(text.ends_with(named), "{text}");
            assert_eq!(text.is_empty(), named.is_empty(), "{text}");
        }
    }
}
