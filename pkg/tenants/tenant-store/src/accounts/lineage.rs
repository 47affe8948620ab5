//! The lineage of tokens: which tokens a token has issued, directly or through others.
//!
//! Each token lists all of its ancestors. A link to the parent would not do, because the holder of a leaked token could
//! break the chain by revoking a token in the middle.

use super::{Account, AccountChange, StoredToken};

/// Maximum number of a token's ancestors. None can be dropped to make room, because any of them may be the leaked one.
const MAX_ANCESTORS: usize = 64;

/// The number of hexadecimal digits in the id of a token.
const ID_DIGITS: usize = 16;

impl AccountChange {
    /// Returns whether it also revokes the descendants of its old token.
    pub(crate) fn revokes_issued(&self) -> bool {
        match self {
            Self::Rotate(request) => request.revoke_issued,
            Self::Revoke(request) => request.revoke_issued,
            Self::Create(_) | Self::Suspend(_) | Self::Resume(_) | Self::Issue(_) => false,
        }
    }
}

impl StoredToken {
    /// Returns whether a token that it issues would have too many ancestors.
    pub(crate) fn ends_chain(&self) -> bool {
        self.steps_left() == 0
    }

    /// Returns the number of tokens that can follow it in a chain.
    pub(crate) fn steps_left(&self) -> usize {
        MAX_ANCESTORS.saturating_sub(self.ancestors.len())
    }

    /// Makes it a descendant of its issuer, and of all ancestors of that.
    pub(crate) fn descend_from(&mut self, issuer: &Self) {
        self.ancestors.clone_from(&issuer.ancestors);
        self.ancestors.push(issuer.id.clone());
    }

    /// Returns the id of the token that issued it. The credential of a token has the name `TENANT/ID`.
    fn parent_id(&self) -> Option<&str> {
        let (_, id) = self.issued_by.as_deref()?.split_once('/')?;
        (id.len() == ID_DIGITS && id.bytes().all(|it| it.is_ascii_hexdigit())).then_some(id)
    }
}

impl Account {
    /// Adds the ancestors to the tokens that only name their issuer, as all do that version 0.3.0 has written.
    pub(crate) fn link_ancestors(&mut self) {
        let unlinked = std::mem::take(&mut self.tokens);
        for mut token in unlinked {
            if token.ancestors.is_empty()
                && let Some(parent_id) = token.parent_id()
            {
                let parent = self.tokens.iter().find(|it| it.id == parent_id);
                let mut ancestors = parent.map(|it| it.ancestors.clone()).unwrap_or_default();
                ancestors.push(parent_id.to_owned());
                token.ancestors = ancestors;
            }
            self.tokens.push(token);
        }
    }

    /// Returns the descendants of the token that a change revokes or rotates, even if that token is gone.
    pub(crate) fn descendants(&self, change: &AccountChange) -> Vec<StoredToken> {
        let Some(id) = change.old_token_id() else {
            return Vec::new();
        };
        let others = self.tokens.iter().filter(|it| it.id != id);
        let descendants = others.filter(|it| it.ancestors.iter().any(|ancestor| ancestor == id));
        descendants.cloned().collect()
    }

    /// Returns the further tokens that a change revokes.
    pub(crate) fn revoked_with(&self, change: &AccountChange) -> Vec<StoredToken> {
        match change.revokes_issued() {
            true => self.descendants(change),
            false => Vec::new(),
        }
    }
}
