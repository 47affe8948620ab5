//! Browser sessions without server state: a signed cookie that stands for a credential.
//!
//! The cookie has the name of the credential, the expiry time, and an HMAC over both and the stored
//! hash of the credential. So changing or removing the credential ends its sessions. A leaked hash
//! is not enough to forge a cookie: that also requires the key.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use argon2::Argon2;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, HeaderValue, header};
use model::Clock;
use ring_crypto::hmac;
use ring_crypto::rand::SystemRandom;
use settings::Secret;

use super::credentials::Credentials;
use super::permissions::Permissions;
use crate::nodes::NodeAuthenticationConfig;

/// How long a session lasts.
pub(super) const LIFETIME: Duration = Duration::from_secs(12 * 3600);

/// The cookie's name over HTTP.
const COOKIE: &str = "spanmill-session";

/// The cookie's name over HTTPS. The prefix makes browsers reject the cookie from any other
/// host, and from this one over HTTP. Browsers reject the prefix itself over HTTP.
const HOST_COOKIE: &str = "__Host-spanmill-session";

/// The version of the cookie's format. The HMAC covers it.
const VERSION: &str = "1";

/// The salt for keys that are derived from the nodes' token. It only has to differ from other
/// uses of that token.
const SALT: &[u8] = b"spanmill browser sessions";

/// Creates and checks sessions.
pub(super) struct Sessions {
    /// The first key signs. Sessions that are signed with any of them are valid.
    keys: Vec<hmac::Key>,
    clock: Clock,
}

impl Sessions {
    /// Derives the keys from the tokens of the cluster's nodes, so that all nodes accept each
    /// other's sessions, also while the token is being replaced. Without a token the key is random,
    /// and sessions end with the process.
    pub(super) fn new(nodes: &NodeAuthenticationConfig, clock: Clock) -> Self {
        let tokens = [&nodes.token, &nodes.other_token];
        let mut keys: Vec<_> = tokens.into_iter().filter_map(derived_key).collect();
        if keys.is_empty() {
            // Fails only if the system has no random numbers. Then browsers cannot sign in.
            let random = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new());
            keys.extend(random.ok());
        }
        Self { keys, clock }
    }

    /// Creates a session for a verified credential; returns the value of `Set-Cookie`. `None` if
    /// browsers cannot sign in with such a credential.
    pub(super) fn start(
        &self,
        credentials: &Credentials,
        name: &str,
        is_https: bool,
    ) -> Option<HeaderValue> {
        let (_, hash) = credentials.by_name(name)?;
        let expires = self.unix_seconds() + LIFETIME.as_secs();
        let claims = format!("{VERSION}.{expires}.{}", URL_SAFE_NO_PAD.encode(name));
        let tag = hmac::sign(self.keys.first()?, &signed(&claims, &hash));
        let value = format!("{claims}.{}", URL_SAFE_NO_PAD.encode(tag));
        cookie(&value, "", is_https)
    }

    /// Returns the session of a request.
    pub(super) fn find(&self, credentials: &Credentials, headers: &HeaderMap) -> Session {
        let mut session = Session::None;
        // A browser can send several session cookies, and an invalid one must not hide a valid one.
        for value in session_cookies(headers) {
            match self.check(credentials, value) {
                Some(permissions) => return Session::Valid(permissions),
                None => session = Session::Ended,
            }
        }
        session
    }

    fn check(&self, credentials: &Credentials, value: &str) -> Option<Arc<Permissions>> {
        let (claims, tag) = value.rsplit_once('.')?;
        let mut parts = claims.split('.');
        let (version, expires, name) = (parts.next()?, parts.next()?, parts.next()?);
        let name = String::from_utf8(URL_SAFE_NO_PAD.decode(name).ok()?).ok()?;
        let (permissions, hash) = credentials.by_name(&name)?;
        let signed = signed(claims, &hash);
        let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
        // Each comparison takes constant time.
        let is_ours = |key| hmac::verify(key, &signed, &tag).is_ok();
        let is_valid = version == VERSION
            && self.keys.iter().any(is_ours)
            && !permissions.has_expired(&self.clock)
            && expires.parse::<u64>().ok()? > self.unix_seconds();
        is_valid.then_some(permissions)
    }

    fn unix_seconds(&self) -> u64 {
        self.clock.unix_nanos() / 1_000_000_000
    }
}

/// The session of a request.
#[derive(Debug)]
pub(super) enum Session {
    /// It has no session cookie.
    None,
    /// It has expired, its credential has changed, or the cookie is invalid.
    Ended,
    /// It is valid.
    Valid(Arc<Permissions>),
}

/// Returns the value of `Set-Cookie` that removes the session from the browser.
pub(super) fn forget(is_https: bool) -> Option<HeaderValue> {
    cookie("", "; Max-Age=0", is_https)
}

/// Returns the value of `Set-Cookie`.
///
/// With `SameSite=Lax`, links from other sites work, while requests that other sites send in the
/// background do not carry the cookie.
///
/// A session has no `Max-Age`: the browser keeps the cookie until it is closed, and the server
/// checks the expiry. An expired cookie still tells the server that a request comes from a browser.
fn cookie(value: &str, max_age: &str, is_https: bool) -> Option<HeaderValue> {
    let (name, secure) = match is_https {
        true => (HOST_COOKIE, "; Secure"),
        false => (COOKIE, ""),
    };
    let text = format!("{name}={value}; Path=/; HttpOnly; SameSite=Lax{max_age}{secure}");
    let mut header = HeaderValue::from_str(&text).ok()?;
    header.set_sensitive(true);
    Some(header)
}

/// Returns the values of all session cookies; first those that only this host can have set.
fn session_cookies(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    [HOST_COOKIE, COOKIE].into_iter().flat_map(|name| {
        let headers = headers.get_all(header::COOKIE).iter();
        // Cookies of other applications share the header, and can have any encoding.
        let pairs = headers.flat_map(|value| value.as_bytes().split(|&byte| byte == b';'));
        // Trimming Unicode spaces would let another host set a name that passes for `HOST_COOKIE`.
        let pairs = pairs.filter_map(|pair| str::from_utf8(pair.trim_ascii()).ok());
        pairs.filter_map(move |pair| pair.strip_prefix(name)?.strip_prefix('='))
    })
}

/// Returns the text that the HMAC covers. The claims have no line break, so there is only one way
/// to split it again.
fn signed(claims: &str, hash: &Secret) -> Vec<u8> {
    format!("{claims}\n{}", hash.expose()).into_bytes()
}

impl fmt::Debug for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sessions").finish_non_exhaustive()
    }
}

/// Derives a key from a token of the nodes; `None` without a token.
///
/// Argon2 makes guessing expensive. A user who has signed in knows everything else that is signed,
/// and could otherwise test tokens against the cookie, offline and fast.
fn derived_key(token: &Secret) -> Option<hmac::Key> {
    if token.is_empty() {
        return None;
    }
    let mut key = [0; 32];
    let derived = Argon2::default().hash_password_into(token.expose().as_bytes(), SALT, &mut key);
    derived.ok()?;
    Some(hmac::Key::new(hmac::HMAC_SHA256, &key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authentication::{
        AuthenticationConfig, AuthenticationMetrics, CredentialConfig, hash_token,
    };

    fn credentials(tokens: &[(&str, &str)]) -> Credentials {
        let config = |&(name, token): &(&str, &str)| CredentialConfig {
            name: name.to_owned(),
            bearer_hash: Secret::new(hash_token(token)),
            tenants: vec![name.to_owned()],
            ..CredentialConfig::default()
        };
        let config = AuthenticationConfig {
            credentials: tokens.iter().map(config).collect(),
            ..AuthenticationConfig::default()
        };
        let metrics = AuthenticationMetrics::default();
        Credentials::new(&config.credentials, &Credentials::default(), &metrics)
    }

    fn sessions(token: &str, other_token: &str) -> Sessions {
        let nodes = NodeAuthenticationConfig {
            token: Secret::new(token),
            other_token: Secret::new(other_token),
            ..NodeAuthenticationConfig::default()
        };
        Sessions::new(&nodes, Clock::manual(0))
    }

    /// The value of the cookie, without its name and attributes.
    fn start(sessions: &Sessions, credentials: &Credentials, name: &str) -> String {
        let cookie = sessions.start(credentials, name, false).unwrap();
        let cookie = cookie.to_str().unwrap();
        let value = cookie.strip_prefix("spanmill-session=").unwrap();
        let (value, attributes) = value.split_once(';').unwrap();
        assert_eq!(attributes, " Path=/; HttpOnly; SameSite=Lax");
        value.to_owned()
    }

    #[test]
    fn session_lasts_as_long_as_its_credential_and_twelve_hours() {
        let now = credentials(&[("acme", "a"), ("globex", "g")]);
        let sessions = sessions("", "");
        let value = start(&sessions, &now, "acme");
        let check = |credentials: &Credentials, after: u64| {
            sessions.clock.set(after * 1_000_000_000);
            let permissions = sessions.check(credentials, &value);
            permissions.map(|permissions| permissions.name().to_owned())
        };
        let name = Some("acme".to_owned());
        assert_eq!(check(&now, 0), name);
        assert_eq!(check(&now, 12 * 3600 - 1), name);
        assert_eq!(check(&now, 12 * 3600), None);
        let others_changed = credentials(&[("acme", "a"), ("new", "n")]);
        assert_eq!(check(&others_changed, 0), name);
        let changed = credentials(&[("acme", "other"), ("globex", "g")]);
        assert_eq!(check(&changed, 0), None);
        assert_eq!(check(&credentials(&[("globex", "g")]), 0), None);
    }

    #[test]
    fn changed_cookie_is_rejected() {
        let credentials = credentials(&[("acme", "a"), ("globex", "g")]);
        let sessions = sessions("", "");
        let value = start(&sessions, &credentials, "acme");
        let is_valid = |value: &str| sessions.check(&credentials, value).is_some();
        assert!(is_valid(&value));
        for at in 0..value.len() {
            let mut changed = value.clone().into_bytes();
            changed[at] = if changed[at] == b'7' { b'8' } else { b'7' };
            assert!(!is_valid(&String::from_utf8(changed).unwrap()), "{at}");
        }
        let claims = value.rsplit_once('.').unwrap().0;
        let other = start(&sessions, &credentials, "globex");
        let other_tag = other.rsplit_once('.').unwrap().1;
        let later = value.replacen("43200", "99999", 1);
        assert_ne!(later, value);
        let mixed = format!("{claims}.{other_tag}");
        for bad in ["", ".", "...", "1.2.3.4", claims, &mixed, &later] {
            assert!(!is_valid(bad), "{bad}");
        }
    }

    #[test]
    fn nodes_with_a_common_token_accept_each_others_sessions() {
        const ONE: &str = "one-token-of-a-cluster";
        const NEXT: &str = "next-token-of-a-cluster";
        let credentials = credentials(&[("acme", "a")]);
        let signed_by_one = start(&sessions(ONE, ""), &credentials, "acme");
        // Sessions outlive processes, so the bytes of this version must never change.
        let known = "1.43200.YWNtZQ.3vMjZ4lAkqNod3ERsFQvWBo3bccpuQglb-HLa9T9EPI";
        assert_eq!(signed_by_one, known);
        for (token, other_token, is_valid) in [
            (ONE, "", true),
            (ONE, NEXT, true),
            (NEXT, ONE, true),
            (NEXT, "", false),
            ("", "", false),
        ] {
            let sessions = sessions(token, other_token);
            let permissions = sessions.check(&credentials, &signed_by_one);
            assert_eq!(permissions.is_some(), is_valid, "{token:?} {other_token:?}");
        }
    }

    #[test]
    fn cookie_over_https_can_only_be_set_by_this_host() {
        let credentials = credentials(&[("acme", "a")]);
        let sessions = sessions("", "");
        let cookie = sessions.start(&credentials, "acme", true).unwrap();
        assert!(cookie.is_sensitive());
        let cookie = cookie.to_str().unwrap();
        let value = cookie.strip_suffix("; Path=/; HttpOnly; SameSite=Lax; Secure");
        let value = value.unwrap();
        assert!(value.starts_with("__Host-spanmill-session=1."), "{value}");
        // A cookie that another host may have set does not take its place.
        let mut headers = HeaderMap::new();
        let both = format!("spanmill-session=x; a=b; {value}");
        headers.insert(header::COOKIE, HeaderValue::from_str(&both).unwrap());
        assert_eq!(session_cookies(&headers).count(), 2);
        let found = sessions.find(&credentials, &headers);
        assert!(matches!(found, Session::Valid(_)), "{found:?}");
    }

    #[test]
    fn session_cookie_is_found_among_cookies_that_are_not_ascii() {
        for (name, other) in [
            ("UTF-8", "name=Müller".as_bytes()),
            ("Latin-1", b"name=M\xfcller".as_slice()),
            (
                "Unicode space",
                "\u{2000}__Host-spanmill-session=other".as_bytes(),
            ),
        ] {
            let cookies = [other, b"; spanmill-session=ours; ", other].concat();
            let mut headers = HeaderMap::new();
            headers.insert(header::COOKIE, HeaderValue::from_bytes(&cookies).unwrap());
            let found: Vec<_> = session_cookies(&headers).collect();
            assert_eq!(found, ["ours"], "{name}");
        }
    }
}
