use lifecycle::TaskGroup;
use object_store::ObjectStoreExt;
use object_store::memory::InMemory;
use settings::Secret;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::config::S3Config;
use crate::store::bucket_clients;

fn tenant(id: &str) -> TenantId {
    TenantId::parse(id).unwrap()
}

fn store_at(listener: &TcpListener) -> BucketStore {
    let config = S3Config {
        bucket: "b".to_owned(),
        endpoint: listener.local_addr().unwrap().to_string(),
        region: "r".to_owned(),
        access_key: "a".to_owned(),
        secret_key: Secret::new("s"),
        insecure: true,
        ..S3Config::default()
    };
    let client = bucket_clients::s3(&config, super::super::TIMEOUT).unwrap();
    BucketStore::new(client, "").unwrap()
}

/// Reads the request line and the headers, in lower case.
async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap().to_lowercase()
}

/// Starts a store for one object of one byte. It responds with 429 for `pause` after each write, before
/// it checks conditions.
async fn store_with_write_pause(pause: Duration) -> BucketStore {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let objects = store_at(&listener);
    TaskGroup::new().spawn("test-store", async move {
        let mut object: Option<(char, Instant)> = None;
        while let Ok((mut stream, _)) = listener.accept().await {
            let head = read_head(&mut stream).await;
            let new = match head.starts_with("put ") {
                true => Some(char::from(stream.read_u8().await.unwrap())),
                false => None,
            };
            let condition = match object {
                Some((old, _)) => format!("\r\nif-match: \"{old}\""),
                None => "\r\nif-none-match: *".to_owned(),
            };
            let (status, body) = match (new, object) {
                (None, None) => (404, String::new()),
                (None, Some((old, _))) => (200, old.to_string()),
                (Some(_), Some((_, at))) if at.elapsed() < pause => (429, String::new()),
                (Some(_), _) if !head.contains(&condition) => (412, String::new()),
                (Some(new), _) => {
                    object = Some((new, Instant::now()));
                    (200, String::new())
                }
            };
            let (tag, length) = (object.map_or('-', |(tag, _)| tag), body.len());
            let response = format!(
                "HTTP/1.1 {status} -\r\nETag: \"{tag}\"\r\nContent-Length: {length}\r\n\
                 Last-Modified: Sun, 06 Nov 1994 08:49:37 GMT\r\nConnection: close\r\n\r\n{body}"
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    objects
}

#[tokio::test]
async fn writes_in_a_row_succeed_at_one_write_a_second() {
    let objects = store_with_write_pause(Duration::from_secs(1)).await;
    let (acme, mut before) = (tenant("acme"), None);
    for content in ["1", "2", "3", "4"] {
        let written = objects.put(&acme, before.as_ref(), content.into()).await;
        assert!(written.is_ok(), "{content}: {written:?}");
        before = objects.get(&acme).await.unwrap();
    }
    let put = |content: &'static str| objects.put(&acme, before.as_ref(), content.into());
    let winner = match tokio::join!(put("5"), put("6")) {
        (Ok(()), Err(PutError::Changed)) => "5",
        (Err(PutError::Changed), Ok(())) => "6",
        both => panic!("{both:?}"),
    };
    assert_eq!(objects.get(&acme).await.unwrap().unwrap().bytes, winner);
}

#[tokio::test]
async fn lasting_rate_limit_fails_a_write_and_does_not_hide_a_conflict() {
    let (objects, acme) = (store_with_write_pause(Duration::MAX).await, tenant("acme"));
    objects.put(&acme, None, "1".into()).await.unwrap();
    let late = objects.put(&acme, None, "2".into()).await;
    assert!(matches!(late, Err(PutError::Changed)), "{late:?}");
    let before = objects.get(&acme).await.unwrap();
    let limited = objects.put(&acme, before.as_ref(), "2".into()).await;
    assert!(matches!(limited, Err(PutError::Store(_))), "{limited:?}");
}

#[tokio::test]
async fn write_replaces_only_the_expected_version() {
    let objects = BucketStore::new(Arc::new(InMemory::new()), "/some/where/").unwrap();
    let acme = tenant("acme");
    assert!(objects.get(&acme).await.unwrap().is_none());
    objects.put(&acme, None, "1".into()).await.unwrap();
    let first = objects.get(&acme).await.unwrap().unwrap();
    let again = objects.put(&acme, None, "2".into()).await;
    assert!(matches!(again, Err(PutError::Changed)), "{again:?}");
    objects.put(&acme, Some(&first), "2".into()).await.unwrap();
    let late = objects.put(&acme, Some(&first), "3".into()).await;
    assert!(matches!(late, Err(PutError::Changed)), "{late:?}");
    let second = objects.get(&acme).await.unwrap().unwrap();
    assert_eq!(&second.bytes[..], b"2");
    objects.confirm().await.unwrap();
    // The same bytes are there already, because an earlier attempt has written them.
    objects.put(&acme, Some(&first), "2".into()).await.unwrap();
}

/// How an S3-compatible store handles conditional writes.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Conditions {
    /// Like AWS.
    Checked,
    /// Like MinIO before September 2025: checks `If-Match` only if the object exists.
    CheckedIfThere,
    /// Ignores `If-None-Match`.
    MatchOnly,
    IgnoredKey,
}

/// Handles requests for one object. `true` once it exists.
async fn answer_puts(conditions: Conditions, mut stream: TcpStream, is_there: &mut bool) {
    let head = read_head(&mut stream).await;
    assert!(head.starts_with("put "), "{head}");
    // No version has the ETag that the check uses.
    let is_rejected = match conditions {
        Conditions::IgnoredKey => false,
        Conditions::MatchOnly => head.contains("\r\nif-match: "),
        _ if head.contains("\r\nif-none-match: *") => *is_there,
        Conditions::Checked => true,
        Conditions::CheckedIfThere => *is_there,
    };
    *is_there |= !is_rejected;
    let status = match is_rejected {
        true => "412 Precondition Failed",
        false => "200 OK\r\nETag: \"d41d8cd98f00b204e9800998ecf8427e\"",
    };
    let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    stream.write_all(answer.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn rejects_stores_without_conditional_writes() {
    for (conditions, is_usable) in [
        (Conditions::Checked, true),
        (Conditions::CheckedIfThere, true),
        (Conditions::MatchOnly, false),
        (Conditions::IgnoredKey, false),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let objects = store_at(&listener);
        TaskGroup::new().spawn("test-store", async move {
            let mut is_there = false;
            while let Ok((stream, _)) = listener.accept().await {
                answer_puts(conditions, stream, &mut is_there).await;
            }
        });
        for start in ["first", "second"] {
            let confirmed = objects.confirm().await;
            assert_eq!(confirmed.is_ok(), is_usable, "{conditions:?}, {start}");
        }
    }
}

#[tokio::test]
async fn uses_the_object_names_of_tempo_and_ignores_other_objects() {
    let store = Arc::new(InMemory::new());
    let objects = BucketStore::new(store.clone(), "pre").unwrap();
    for id in ["Team", "team", "a'()*!", "..."] {
        objects.put(&tenant(id), None, "{}".into()).await.unwrap();
    }
    let path = Path::parse("pre/overrides/a'()*!/overrides.json").unwrap();
    assert!(store.get(&path).await.is_ok());
    for other in [
        "pre/overrides/overrides.json",
        "pre/overrides/a/b/overrides.json",
        "pre/overrides/b,c/overrides.json",
        "pre/overrides/a/index.json",
        "pre/overridesx/a/overrides.json",
    ] {
        let path = Path::parse(other).unwrap();
        store.put(&path, "x".into()).await.unwrap();
    }
    let mut listed = objects.list().await.unwrap();
    listed.sort();
    let ids: Vec<_> = listed.iter().map(|(tenant, _)| tenant.as_str()).collect();
    assert_eq!(ids, ["...", "Team", "a'()*!", "team"]);
}
