//! Signatures, checked by the steps in AWS' documentation, and the sources of their keys.

use ring_crypto::digest::{SHA256, digest};
use ring_crypto::hmac;

use super::*;

fn hex(bytes: impl AsRef<[u8]>) -> String {
    let digits = bytes.as_ref().iter().map(|byte| format!("{byte:02x}"));
    digits.collect()
}

/// Computes the `Authorization` header that a request should have.
///
/// Source: AWS, "Create a signed AWS API request".
fn authorization(request: &Received, id: &str, secret: &str, scope: [&str; 2]) -> String {
    let given = request.header("authorization");
    let signed = given.split("SignedHeaders=").nth(1).unwrap();
    let signed = signed.split(',').next().unwrap();
    let headers = signed.split(';').map(|name| {
        let values: Vec<_> = request.headers.get_all(name).iter().collect();
        let values = values.iter().map(|value| value.to_str().unwrap().trim());
        format!("{name}:{}\n", values.collect::<Vec<_>>().join(","))
    });
    let canonical = format!(
        "{}\n{}\n{}\n{}\n{signed}\n{}",
        request.method,
        request.uri.path(),
        request.uri.query().unwrap_or_default(),
        headers.collect::<String>(),
        hex(digest(&SHA256, &request.body)),
    );
    let time = request.header("x-amz-date");
    let scope = format!("{}/{}/{}/aws4_request", &time[..8], scope[0], scope[1]);
    let text = format!(
        "AWS4-HMAC-SHA256\n{time}\n{scope}\n{}",
        hex(digest(&SHA256, canonical.as_bytes()))
    );
    let sign = |key: &[u8], text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
            .as_ref()
            .to_vec()
    };
    let key = scope
        .split('/')
        .fold(format!("AWS4{secret}").into_bytes(), |key, part| {
            sign(&key, part)
        });
    format!(
        "AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={signed}, Signature={}",
        hex(sign(&key, &text))
    )
}

/// `post-vanilla` of AWS' test suite for Signature Version 4.
#[test]
fn expected_signatures_agree_with_the_test_suite_of_aws() {
    let published = "AWS4-HMAC-SHA256 \
        Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
        SignedHeaders=host;x-amz-date, \
        Signature=5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b";
    let headers = [
        ("host", "example.amazonaws.com"),
        ("x-amz-date", "20150830T123600Z"),
        ("authorization", published),
    ];
    let request = Received {
        method: Method::POST,
        uri: Uri::from_static("/"),
        headers: headers
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .into_iter()
            .collect(),
        body: Bytes::new(),
    };
    let secret = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
    let made = authorization(&request, "AKIDEXAMPLE", secret, ["us-east-1", "service"]);
    assert_eq!(made, published);
}

/// Asserts that a request is signed with these keys, for the service and region.
fn assert_signed(request: &Received, id: &str, secret: &str, scope: [&str; 2]) {
    let made = authorization(request, id, secret, scope);
    assert_eq!(request.header("authorization"), made);
    let signed = ["content-encoding", "host", "x-amz-date"];
    assert!(signed.iter().all(|name| made.contains(name)), "{made}");
}

#[tokio::test]
async fn requests_are_signed_with_the_keys_of_the_settings() {
    let destination = destination().await;
    let settings = json!({
        "headers": {"X-Other": "  some   value "},
        "sigv4": {"region": "eu-central-1", "access_key": "AK", "secret_key": "SK"},
    });
    let url = destination.url("//workspaces/ws-1/api/v1/remote_write/");
    let client = client(&url, &settings, &Environment::default());
    assert_eq!(send(&client, "samples").await, Attempt::Delivered(None));
    let request = destination.only();
    assert_eq!(request.uri.path(), "/workspaces/ws-1/api/v1/remote_write");
    assert_eq!(&request.body[..], b"samples");
    assert!(request.headers.get("x-amz-security-token").is_none());
    let mut canonical = request.clone();
    canonical
        .headers
        .insert("x-other", "some value".parse().unwrap());
    assert_signed(&canonical, "AK", "SK", ["eu-central-1", "aps"]);
}

#[tokio::test]
async fn keys_and_region_are_those_that_aws_tools_would_find() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("credentials");
    let profiles = "[default]\naws_access_key_id = D\naws_secret_access_key = DS\n\
                    [other]\naws_access_key_id = O\naws_secret_access_key = OS\n\
                    aws_session_token = OT\nregion = r-other\n";
    std::fs::write(&file, profiles).unwrap();
    let file = file.to_str().unwrap();
    let destination = destination().await;
    let none = "/nowhere";
    for (settings, environment, (id, secret, token), region) in [
        (
            json!({"region": "r"}),
            Environment::from([
                ("AWS_SHARED_CREDENTIALS_FILE", file),
                ("AWS_CONFIG_FILE", none),
            ]),
            ("D", "DS", None),
            "r",
        ),
        (
            json!({"profile": "other"}),
            Environment::from([
                ("AWS_SHARED_CREDENTIALS_FILE", file),
                ("AWS_CONFIG_FILE", none),
                ("AWS_ACCESS_KEY_ID", "E"),
                ("AWS_SECRET_ACCESS_KEY", "ES"),
            ]),
            ("O", "OS", Some("OT")),
            "r-other",
        ),
        (
            json!({}),
            Environment::from([
                ("AWS_SHARED_CREDENTIALS_FILE", file),
                ("AWS_CONFIG_FILE", none),
                ("AWS_ACCESS_KEY_ID", "E"),
                ("AWS_SECRET_ACCESS_KEY", "ES"),
                ("AWS_SESSION_TOKEN", "ET"),
                ("AWS_REGION", "r-env"),
            ]),
            ("E", "ES", Some("ET")),
            "r-env",
        ),
    ] {
        let client = client(
            &destination.url("/w"),
            &json!({"sigv4": settings}),
            &environment,
        );
        assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
        let request = destination.only();
        assert_signed(&request, id, secret, [region, "aps"]);
        let got = request.headers.get("x-amz-security-token");
        assert_eq!(got.map(|value| value.to_str().unwrap()), token);
    }
}

#[tokio::test]
async fn keys_of_an_instance_are_asked_for_at_its_metadata_service() {
    let metadata = Server::start(|request| {
        let path = request.uri.path();
        if path == "/latest/api/token" {
            return respond(200, "session");
        }
        assert_eq!(request.header("x-aws-ec2-metadata-token"), "session");
        match path.strip_prefix("/latest/meta-data/iam/security-credentials/") {
            Some("") => respond(200, "role"),
            Some("role") => respond(
                200,
                r#"{"AccessKeyId": "I", "SecretAccessKey": "IS", "Token": "IT",
                    "Expiration": "2999-01-01T00:00:00Z"}"#,
            ),
            _ => respond(404, ""),
        }
    })
    .await;
    let destination = destination().await;
    let endpoint = metadata.url("");
    let environment = Environment::from([
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", endpoint.as_str()),
        ("AWS_SHARED_CREDENTIALS_FILE", "/nowhere"),
        ("AWS_CONFIG_FILE", "/nowhere"),
    ]);
    let settings = json!({"sigv4": {"region": "r", "service": "execute-api"}});
    let client = client(&destination.url("/w"), &settings, &environment);
    for _ in 0..2 {
        assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
        assert_signed(&destination.only(), "I", "IS", ["r", "execute-api"]);
    }
    assert_eq!(metadata.take().len(), 3, "the keys are kept");
}

#[tokio::test]
async fn metadata_service_that_fails_is_asked_once_for_all_requests() {
    let metadata = Server::start(|_| respond(500, "")).await;
    let destination = destination().await;
    let endpoint = metadata.url("");
    let environment = Environment::from([
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", endpoint.as_str()),
        ("AWS_SHARED_CREDENTIALS_FILE", "/nowhere"),
        ("AWS_CONFIG_FILE", "/nowhere"),
    ]);
    let settings = json!({"sigv4": {"region": "r"}});
    let client = client(&destination.url("/w"), &settings, &environment);
    for is_asked in [true, false, false] {
        assert!(matches!(send(&client, "a").await, Attempt::Failed { .. }));
        assert_eq!(!metadata.take().is_empty(), is_asked);
    }
    assert_eq!(destination.take().len(), 0);
}

/// If a signature is wrong, AWS responds with the request as it should have been signed.
#[tokio::test]
async fn session_token_in_a_response_is_not_logged() {
    let explain = |request: &Received| {
        let token = request.header("x-amz-security-token");
        let text = format!("The Canonical String should have been 'x-amz-security-token:{token}'");
        respond(403, &text)
    };
    let (destination, sts) = (Server::start(explain).await, Server::start(explain).await);
    let endpoint = sts.url("/");
    let environment = Environment::from([
        ("AWS_ACCESS_KEY_ID", "E"),
        ("AWS_SECRET_ACCESS_KEY", "ES"),
        ("AWS_SESSION_TOKEN", "canary+/=="),
        ("AWS_ENDPOINT_URL_STS", endpoint.as_str()),
        ("AWS_REGION", "r"),
    ]);
    for settings in [json!({}), json!({"role_arn": "arn:aws:iam::1:role/r"})] {
        let settings = json!({ "sigv4": settings });
        let client = client(&destination.url("/w"), &settings, &environment);
        let Attempt::Failed { problem, .. } = send(&client, "a").await else {
            panic!("accepted");
        };
        assert!(
            problem.contains("x-amz-security-token:[redacted]"),
            "{problem}"
        );
        assert!(!problem.contains("canary"), "{problem}");
    }
}

#[tokio::test]
async fn role_is_assumed_with_the_keys_and_its_session_signs() {
    let sts = Server::start(|_| {
        respond(
            200,
            "<AssumeRoleResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\">\n\
             <AssumeRoleResult><AssumedRoleUser><Arn>a</Arn></AssumedRoleUser><Credentials>\n\
             <AccessKeyId>R</AccessKeyId>\n<SecretAccessKey>RS/+=</SecretAccessKey>\n\
             <SessionToken>RT==</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration>\n\
             </Credentials></AssumeRoleResult></AssumeRoleResponse>",
        )
    })
    .await;
    let destination = destination().await;
    let endpoint = sts.url("/");
    let environment = Environment::from([("AWS_ENDPOINT_URL_STS", endpoint.as_str())]);
    let settings = json!({"sigv4": {
        "region": "r", "access_key": "AK", "secret_key": "SK",
        "role_arn": "arn:aws:iam::1:role/r", "external_id": "e", "tags": {"team": "t"},
    }});
    let client = client(&destination.url("/w"), &settings, &environment);
    for _ in 0..2 {
        assert_eq!(send(&client, "a").await, Attempt::Delivered(None));
        let request = destination.only();
        assert_signed(&request, "R", "RS/+=", ["r", "aps"]);
        assert_eq!(request.header("x-amz-security-token"), "RT==");
    }
    let request = sts.only();
    assert_eq!(
        request.header("authorization"),
        authorization(&request, "AK", "SK", ["r", "sts"])
    );
    let form = request.form();
    for (name, value) in [
        ("Action", "AssumeRole"),
        ("RoleArn", "arn:aws:iam::1:role/r"),
        ("RoleSessionName", "spanmill"),
        ("ExternalId", "e"),
        ("Tags.member.1.Key", "team"),
        ("Tags.member.1.Value", "t"),
    ] {
        assert_eq!(form[name], value);
    }
}

#[test]
fn settings_without_region_or_keys_are_rejected_at_the_start() {
    let environment = Environment::from([
        ("AWS_SHARED_CREDENTIALS_FILE", "/nowhere"),
        ("AWS_CONFIG_FILE", "/nowhere"),
    ]);
    for (sigv4, problem) in [
        (
            json!({"access_key": "a", "secret_key": "b"}),
            "sigv4.region: is required",
        ),
        (
            json!({"region": "r", "profile": "p"}),
            "sigv4.profile: /nowhere: has no aws_access_key_id",
        ),
    ] {
        let config = json!({"url": "http://h", "sigv4": sigv4});
        let config = serde_json::from_value(config).unwrap();
        let error = Client::within(&environment, &config, Clock::system()).unwrap_err();
        assert!(error.to_string().starts_with(problem), "{error}");
    }
}
