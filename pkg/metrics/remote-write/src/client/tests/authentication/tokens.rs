//! Access tokens: how they are requested, and how long they are used.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::header;
use ring_crypto::signature::{
    KeyPair as _, RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;

use super::*;

/// A key that was generated for these tests.
const KEY: &str = include_str!("service_account.pem");

/// An issuer whose tokens are numbered, each valid for an hour.
async fn issuer() -> Server {
    let issued = Mutex::new(0);
    Server::start(move |_| {
        let mut issued = issued.lock();
        *issued += 1;
        let token = json!({"access_token": format!("t{issued}"), "expires_in": 3600});
        respond(200, &token.to_string())
    })
    .await
}

fn oauth2(issuer: &Server, more: &Value) -> Value {
    let mut oauth2 = json!({"client_id": "id", "token_url": issuer.url("/token")});
    let more = more.as_object().unwrap().clone();
    oauth2.as_object_mut().unwrap().extend(more);
    json!({ "oauth2": oauth2 })
}

#[tokio::test]
async fn token_is_fetched_once_and_again_before_it_expires() {
    let (issuer, destination) = (issuer().await, destination().await);
    let settings = json!({
        "client_secret": "s:/", "scopes": ["a", "b"], "endpoint_params": {"audience": "x"},
    });
    let environment = Environment::default();
    let client = client(
        &destination.url("/w"),
        &oauth2(&issuer, &settings),
        &environment,
    );
    let sent = async || {
        assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
        destination.only().header("authorization").to_owned()
    };
    assert_eq!(sent().await, "Bearer t1");
    assert_eq!(sent().await, "Bearer t1");
    let request = issuer.only();
    let basic = format!("Basic {}", STANDARD.encode("id:s%3A%2F"));
    assert_eq!(request.header("authorization"), basic);
    let form = [
        ("audience", "x"),
        ("grant_type", "client_credentials"),
        ("scope", "a b"),
    ];
    let form = form.map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(request.form(), form.into());

    let_time_pass(Duration::from_secs(40 * 60)).await;
    assert_eq!(sent().await, "Bearer t1");
    let_time_pass(Duration::from_secs(10 * 60)).await;
    assert_eq!(sent().await, "Bearer t2");
}

#[tokio::test]
async fn token_that_is_not_accepted_is_replaced_unless_it_is_new() {
    let issuer = issuer().await;
    let accepted = Arc::new(Mutex::new("Bearer t1"));
    let current = Arc::clone(&accepted);
    let destination =
        Server::start(
            move |request| match request.header("authorization") == *current.lock() {
                true => respond(204, ""),
                false => respond(403, "no"),
            },
        )
        .await;
    let environment = Environment::default();
    let client = client(
        &destination.url("/w"),
        &oauth2(&issuer, &json!({})),
        &environment,
    );
    assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
    *accepted.lock() = "Bearer t2";
    let is_unauthorized = |attempt: &Attempt| {
        let cause = FailureCause::Unauthorized;
        matches!(attempt, Attempt::Failed { cause: of, .. } if *of == cause)
    };
    assert!(is_unauthorized(&send(&client, "a").await));
    assert_eq!(issuer.take().len(), 1);
    let_time_pass(Duration::from_secs(31)).await;
    assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
    assert_eq!(issuer.take().len(), 1);
}

#[tokio::test]
async fn token_of_all_tenants_is_kept_when_a_tenants_own_is_not_accepted() {
    let issuer = issuer().await;
    let destination = Server::start(|request| match request.header("authorization") {
        "Bearer t1" => respond(204, ""),
        _ => respond(401, "no"),
    })
    .await;
    let settings = oauth2(&issuer, &json!({}));
    let client = client(&destination.url("/w"), &settings, &Environment::default());
    assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
    let_time_pass(Duration::from_secs(31)).await;
    let own = [(header::AUTHORIZATION, "Bearer own".parse().unwrap())];
    let own = HeaderMap::from_iter(own);
    let attempt = client.send(&own, Protocol::V1, Bytes::new()).await;
    assert!(matches!(attempt, Attempt::Failed { .. }));
    assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
    assert_eq!(issuer.take().len(), 1);
}

/// RFC 6749 lets the server choose.
#[tokio::test]
async fn secret_is_sent_in_the_body_where_the_header_is_not_accepted() {
    let issuer = Server::start(|request| match request.form().get("client_secret") {
        Some(secret) => respond(200, &format!(r#"{{"access_token": "{secret}"}}"#)),
        None => respond(401, r#"{"error": "invalid_client"}"#),
    })
    .await;
    let destination = destination().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "s1\n").unwrap();
    let settings = oauth2(&issuer, &json!({"client_secret_file": file.path()}));
    let client = client(&destination.url("/w"), &settings, &Environment::default());
    assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
    assert_eq!(destination.only().header("authorization"), "Bearer s1");
    assert_eq!(issuer.take().len(), 2);
}

#[tokio::test]
async fn issuer_that_fails_is_retried_after_a_pause() {
    let responses = Mutex::new(vec![
        respond(200, r#"access_token=t&token_type=MAC"#),
        respond(200, "{}"),
        respond(503, "later"),
    ]);
    let issuer = Server::start(move |_| {
        let mut response = responses.lock().pop().unwrap();
        let form = "application/x-www-form-urlencoded; charset=utf-8";
        response
            .headers_mut()
            .insert("content-type", form.parse().unwrap());
        response
    })
    .await;
    let destination = destination().await;
    let environment = Environment::default();
    let client = client(
        &destination.url("/w"),
        &oauth2(&issuer, &json!({})),
        &environment,
    );
    for problem in [
        "responds with 503 Service Unavailable: later",
        "no usable access token",
    ] {
        for _ in 0..3 {
            let Attempt::Failed {
                problem: got,
                cause,
                ..
            } = send(&client, "a").await
            else {
                panic!("sent without a token");
            };
            assert!(got.contains(problem), "{got}");
            // As if the destination did not respond: the requests of all tenants fail.
            assert_eq!(cause, FailureCause::NoResponse);
        }
        assert_eq!(issuer.take().len(), 1);
        let_time_pass(Duration::from_secs(5)).await;
    }
    assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
    assert_eq!(destination.only().header("authorization"), "MAC t");
}

#[tokio::test]
async fn azure_issues_tokens_for_each_kind_of_identity() {
    let (issuer, destination) = (issuer().await, destination().await);
    let token_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token_file.path(), "jwt\n").unwrap();
    let file = token_file.path().to_str().unwrap();
    let host = issuer.url("");
    let service = issuer.url("/msi");
    let monitor = "https://monitor.azure.com//.default";
    let on_vm = Environment::from([
        ("AZURE_AUTHORITY_HOST", host.as_str()),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", &host),
    ]);
    let on_app_service = Environment::from([
        ("IDENTITY_ENDPOINT", service.as_str()),
        ("IDENTITY_HEADER", "h"),
        ("AZURE_CLIENT_ID", "c"),
    ]);
    let in_kubernetes = Environment::from([
        ("AZURE_AUTHORITY_HOST", host.as_str()),
        ("AZURE_TENANT_ID", "d"),
        ("AZURE_CLIENT_ID", "c"),
        ("AZURE_FEDERATED_TOKEN_FILE", file),
    ]);
    let assertion_type = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
    let assertion = [
        ("client_assertion", "jwt"),
        ("client_assertion_type", assertion_type),
        ("client_id", "c"),
        ("grant_type", "client_credentials"),
        ("scope", monitor),
    ];
    let token_path = "/d/oauth2/v2.0/token";
    let metadata_path = "/metadata/identity/oauth2/token";
    for (settings, environment, path, parameters) in [
        (
            json!({"oauth": {"client_id": "c", "client_secret": "s", "tenant_id": "d"}, "scope": "x/.default"}),
            &on_vm,
            token_path,
            vec![
                ("client_id", "c"),
                ("client_secret", "s"),
                ("grant_type", "client_credentials"),
                ("scope", "x/.default"),
            ],
        ),
        (
            json!({"workload_identity": {"client_id": "c", "tenant_id": "d", "token_file_path": file}}),
            &on_vm,
            token_path,
            assertion.to_vec(),
        ),
        (
            json!({"sdk": {}}),
            &in_kubernetes,
            token_path,
            assertion.to_vec(),
        ),
        (
            json!({"managed_identity": {"client_id": "m"}, "cloud": "AzureChina"}),
            &on_vm,
            metadata_path,
            vec![
                ("api-version", "2018-02-01"),
                ("client_id", "m"),
                ("resource", "https://monitor.azure.cn/"),
            ],
        ),
        (
            json!({"sdk": {}}),
            &on_app_service,
            "/msi",
            vec![
                ("api-version", "2019-08-01"),
                ("client_id", "c"),
                ("resource", "https://monitor.azure.com/"),
            ],
        ),
    ] {
        let client = client(
            &destination.url("/w"),
            &json!({"azuread": settings}),
            environment,
        );
        assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
        assert!(
            destination
                .only()
                .header("authorization")
                .starts_with("Bearer t")
        );
        let request = issuer.only();
        assert_eq!(request.uri.path(), path);
        let got = match request.method {
            Method::POST => request.form(),
            _ => request.query(),
        };
        let parameters = parameters.into_iter();
        let want = parameters.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(got, want.collect(), "{settings}");
        match path {
            "/msi" => assert_eq!(request.header("x-identity-header"), "h"),
            path if path == metadata_path => assert_eq!(request.header("metadata"), "true"),
            _ => {}
        }
    }
}

/// App Service says when a token expires, and not how long it is valid.
#[tokio::test]
async fn token_of_app_service_is_replaced_before_it_expires() {
    let expires_on = Clock::system().unix_millis() / 1000 + 3600;
    let token = json!({"access_token": "t", "expires_on": expires_on.to_string()});
    let service = Server::start(move |_| respond(200, &token.to_string())).await;
    let destination = destination().await;
    let address = service.url("/msi");
    let environment = Environment::from([
        ("IDENTITY_ENDPOINT", address.as_str()),
        ("IDENTITY_HEADER", "h"),
    ]);
    let settings = json!({"azuread": {"managed_identity": {}}});
    let client = client(&destination.url("/w"), &settings, &environment);
    for (minutes, requests) in [(0, 1), (40, 0), (10, 1)] {
        let_time_pass(Duration::from_secs(60 * minutes)).await;
        assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
        assert_eq!(service.take().len(), requests, "{minutes}");
    }
}

#[tokio::test]
async fn google_issues_tokens_for_each_kind_of_credentials() {
    let (issuer, destination) = (issuer().await, destination().await);
    let url = issuer.url("/token");
    let account = json!({
        "type": "service_account", "client_email": "me@example", "private_key": KEY,
        "private_key_id": "k", "token_uri": url, "project_id": "p",
    });
    let user = json!({
        "type": "authorized_user", "client_id": "c", "client_secret": "s",
        "refresh_token": "r", "token_uri": url,
    });
    let directory = tempfile::tempdir().unwrap();
    let file = |name: &str, contents: &Value| {
        let path = directory.path().join(name);
        std::fs::write(&path, contents.to_string()).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let (account, user) = (file("account", &account), file("user", &user));
    let send_with = async |settings: Value, environment: Environment| {
        let settings = json!({ "google_iam": settings });
        let client = client(&destination.url("/w"), &settings, &environment);
        assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
        assert!(
            destination
                .only()
                .header("authorization")
                .starts_with("Bearer t")
        );
        issuer.only()
    };

    let request = send_with(json!({"credentials_file": account}), Environment::default()).await;
    let form = request.form();
    assert_eq!(
        form["grant_type"],
        "urn:ietf:params:oauth:grant-type:jwt-bearer"
    );
    let (signed, signature) = form["assertion"].rsplit_once('.').unwrap();
    let (header, claims) = signed.split_once('.').unwrap();
    let read = |part: &str| -> Value {
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap()
    };
    assert_eq!(
        read(header),
        json!({"alg": "RS256", "typ": "JWT", "kid": "k"})
    );
    let claims = read(claims);
    assert_eq!(claims["iss"], "me@example");
    assert_eq!(claims["aud"], url);
    assert_eq!(
        claims["scope"],
        "https://www.googleapis.com/auth/monitoring.write"
    );
    let lifetime = claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap();
    assert_eq!(lifetime, 3600);
    let key = PrivatePkcs8KeyDer::from_pem_slice(KEY.as_bytes()).unwrap();
    let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).unwrap();
    UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key.public_key().as_ref())
        .verify(
            signed.as_bytes(),
            &URL_SAFE_NO_PAD.decode(signature).unwrap(),
        )
        .unwrap();

    let of_user = Environment::from([("GOOGLE_APPLICATION_CREDENTIALS", user.as_str())]);
    let form = send_with(json!({}), of_user).await.form();
    assert_eq!(form["grant_type"], "refresh_token");
    assert_eq!(form["refresh_token"], "r");

    let on_vm = Environment::from([("GCE_METADATA_HOST", issuer.address.as_str())]);
    let request = send_with(json!({}), on_vm).await;
    assert_eq!(request.header("metadata-flavor"), "Google");
    let path = "/computeMetadata/v1/instance/service-accounts/default/token";
    assert_eq!(request.uri.path(), path);
}

#[tokio::test]
async fn unusable_files_of_google_are_named_and_not_quoted() {
    let destination = destination().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for (contents, problem) in [
        (json!("canary"), "is not the key of a service account"),
        (
            json!({"type": "canary"}),
            "is not the key of a service account",
        ),
        (
            json!({"type": "service_account", "client_email": "a", "private_key": "canary"}),
            "private_key is not an RSA key in PEM",
        ),
    ] {
        std::fs::write(file.path(), contents.to_string()).unwrap();
        let settings = json!({"google_iam": {"credentials_file": file.path()}});
        let client = client(&destination.url("/w"), &settings, &Environment::default());
        let Attempt::Failed { problem: got, .. } = send(&client, "a").await else {
            panic!("sent without a token");
        };
        assert!(got.contains(problem) && !got.contains("canary"), "{got}");
    }
    assert_eq!(destination.take().len(), 0);
}

#[tokio::test]
async fn token_in_a_partial_success_of_otlp_is_not_logged() {
    use prost::Message as _;
    use proto::otlp::metrics::{ExportMetricsPartialSuccess, ExportMetricsServiceResponse};

    let response = ExportMetricsServiceResponse {
        partial_success: Some(ExportMetricsPartialSuccess {
            rejected_data_points: 200,
            error_message: "canary-token has a limit".to_owned(),
        }),
    };
    let message = Bytes::from(response.encode_to_vec());
    let packed = crate::encode::otlp::framing::pack(Protocol::OtlpGrpc, &message);
    for (protocol, body) in [(Protocol::OtlpHttp, message), (Protocol::OtlpGrpc, packed)] {
        let destination = Server::start(move |_| {
            let response = Response::builder().header("grpc-status", "0");
            response.body(Body::from(body.clone())).unwrap()
        })
        .await;
        let settings = json!({"authorization": {"credentials": "canary-token"}});
        let client = client(&destination.url("/w"), &settings, &Environment::from([]));
        let attempt = client.send(&HeaderMap::new(), protocol, Bytes::new()).await;
        let Attempt::PartlyDelivered { problem, .. } = attempt else {
            panic!("{attempt:?}");
        };
        assert_eq!(
            problem,
            "200 data points were rejected: ************ has a limit"
        );
    }
}
