//! Tenant ids: validation, and the names of tenants' directories.

use std::fmt;
use std::sync::Arc;

/// The start of a plan's key. No id has a colon.
const PLAN_PREFIX: &str = "plan:";

/// The id of a tenant, from `X-Scope-OrgID`. Cloning is cheap.
///
/// It has 1 to 150 characters of `A-Z a-z 0-9 ! - _ . * ' ( )`, and is neither `.` nor `..`, as in
/// Grafana's dskit. Without a path separator, no tenant can reach the files of another one.
///
/// The store also uses this type for its keys. The [key of a plan](Self::of_plan) is no valid id.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TenantId(Arc<str>);

/// A tenant id is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTenantId {
    /// It is empty.
    #[error("tenant id is empty")]
    Empty,
    /// It is too long.
    #[error("tenant id is {length} bytes long; at most {max} are allowed", max = TenantId::MAX_LENGTH)]
    TooLong {
        /// Its length in bytes.
        length: usize,
    },
    /// It has a character that is not allowed.
    #[error("tenant id has the character {character:?}; letters, digits and !-_.*'() are allowed")]
    Character {
        /// The first such character.
        character: char,
    },
    /// It is `.` or `..`.
    #[error("tenant id may not be \".\" or \"..\"")]
    DotOrDotDot,
}

impl TenantId {
    /// The greatest length of an id in bytes.
    pub const MAX_LENGTH: usize = 150;

    /// Returns the tenant of all requests without multi-tenancy, as in Tempo.
    pub fn single() -> Self {
        Self(Arc::from("single-tenant"))
    }

    /// Validates an id.
    ///
    /// # Errors
    ///
    /// The first rule that the id violates.
    pub fn parse(id: &str) -> Result<Self, InvalidTenantId> {
        if id.is_empty() {
            return Err(InvalidTenantId::Empty);
        }
        if id.len() > Self::MAX_LENGTH {
            return Err(InvalidTenantId::TooLong { length: id.len() });
        }
        if let Some(character) = id.chars().find(|c| !is_allowed(*c)) {
            return Err(InvalidTenantId::Character { character });
        }
        if id == "." || id == ".." {
            return Err(InvalidTenantId::DotOrDotDot);
        }
        Ok(Self(Arc::from(id)))
    }

    /// Returns the key under which the store has a plan; `None` unless the name has 1 to 64 letters, digits, dots, `-`
    /// and `_`, and begins with a letter or digit.
    pub fn of_plan(name: &str) -> Option<Self> {
        let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
        let is_valid = name.len() <= 64
            && name.starts_with(|it: char| it.is_ascii_alphanumeric())
            && name.chars().all(is_allowed);
        is_valid.then(|| Self(format!("{PLAN_PREFIX}{name}").into()))
    }

    /// Returns the name of the plan, if this is the key of one.
    pub fn plan_name(&self) -> Option<&str> {
        self.0.strip_prefix(PLAN_PREFIX)
    }

    /// Parses a key of the store: an id, or the key of a plan.
    pub fn parse_key(key: &str) -> Option<Self> {
        match key.strip_prefix(PLAN_PREFIX) {
            Some(name) => Self::of_plan(name),
            None => Self::parse(key).ok(),
        }
    }

    /// Returns the id.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name of the tenant's directories: the id in lower-case base32 without padding,
    /// see <https://www.rfc-editor.org/rfc/rfc4648#section-6>.
    ///
    /// Different ids have different names, also on file systems that ignore case. A name has at
    /// most 240 characters.
    pub fn directory(&self) -> String {
        const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
        let mut name = String::with_capacity(self.0.len().div_ceil(5) * 8);
        for chunk in self.0.as_bytes().chunks(5) {
            let mut bits = 0_u64;
            for position in 0..5 {
                bits = bits << 8 | u64::from(chunk.get(position).copied().unwrap_or(0));
            }
            for digit in 0..(chunk.len() * 8).div_ceil(5) {
                let index = (bits >> (35 - 5 * digit) & 31) as usize;
                name.push(char::from(ALPHABET.get(index).copied().unwrap_or(b'a')));
            }
        }
        name
    }

    /// Returns the tenant of a directory name; `None` if the name is invalid.
    pub fn from_directory(name: &str) -> Option<Self> {
        Self::key_from_directory(name).filter(|key| key.plan_name().is_none())
    }

    /// As [`Self::from_directory`], but also accepts the key of a plan.
    pub fn key_from_directory(name: &str) -> Option<Self> {
        let mut id = Vec::new();
        let (mut bits, mut count) = (0_u32, 0);
        for byte in name.bytes() {
            let digit = match byte {
                b'a'..=b'z' => byte - b'a',
                b'2'..=b'7' => byte - b'2' + 26,
                _ => return None,
            };
            bits = (bits << 5 | u32::from(digit)) & 0xfff;
            count += 5;
            if count >= 8 {
                count -= 8;
                id.push((bits >> count) as u8);
            }
        }
        let tenant = Self::parse_key(std::str::from_utf8(&id).ok()?)?;
        (tenant.directory() == name).then_some(tenant)
    }
}

fn is_allowed(character: char) -> bool {
    character.is_ascii_alphanumeric() || "!-_.*'()".contains(character)
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TenantId({})", self.0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn hostile_ids_are_rejected() {
        for id in [
            "",
            ".",
            "..",
            "../x",
            "a/b",
            "a\\b",
            "%2e%2e",
            "%252e",
            "a\0b",
            "a b",
            "a|b",
            "a,b",
            "ä",
            "a\nb",
            "\u{202e}x",
        ] {
            assert!(TenantId::parse(id).is_err(), "{id:?}");
        }
        assert_eq!(
            TenantId::parse(&"x".repeat(151)),
            Err(InvalidTenantId::TooLong { length: 151 })
        );
        for id in ["con", "...", "Team", "team", "a.b-c_d!*'()"] {
            assert_eq!(TenantId::parse(id).unwrap().as_str(), id);
        }
    }

    #[test]
    fn key_of_a_plan_is_never_read_as_a_tenant() {
        let key = TenantId::of_plan("free-2.1").unwrap();
        assert_eq!(key.plan_name(), Some("free-2.1"));
        assert!(TenantId::parse(key.as_str()).is_err());
        assert_eq!(TenantId::from_directory(&key.directory()), None);
        assert_eq!(TenantId::parse_key(key.as_str()).as_ref(), Some(&key));
        assert_eq!(TenantId::key_from_directory(&key.directory()), Some(key));
        for name in ["", "..", "a/b", "a:b", &"x".repeat(65)] {
            assert_eq!(TenantId::of_plan(name), None, "{name}");
        }
    }

    /// Vectors of RFC 4648, section 10, in lower case.
    #[test]
    fn directory_is_base32() {
        for (id, want) in [
            ("f", "my"),
            ("fo", "mzxq"),
            ("foo", "mzxw6"),
            ("foob", "mzxw6yq"),
            ("fooba", "mzxw6ytb"),
            ("foobar", "mzxw6ytboi"),
        ] {
            assert_eq!(TenantId::parse(id).unwrap().directory(), want);
        }
    }

    proptest! {
        /// forall tenants a, b: directories are equal only if the ids are, and
        /// are one plain path component.
        #[test]
        fn directories_are_injective(a in "[A-Za-z0-9!_.*'()-]{1,150}", b in "[A-Za-z0-9!_.*'()-]{1,150}") {
            prop_assume!(a != "." && a != ".." && b != "." && b != "..");
            let (x, y) = (TenantId::parse(&a).unwrap(), TenantId::parse(&b).unwrap());
            prop_assert_eq!(x.directory() == y.directory(), a == b);
            prop_assert_eq!(TenantId::from_directory(&x.directory()), Some(x.clone()));
            prop_assert!(x.directory().len() <= 240);
            prop_assert!(x.directory().chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit()));
        }
    }
}
