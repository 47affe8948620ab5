//! The error for an invalid request.

use overrides::UserOverridesError;
use settings::Problem;

/// Returns the error for a field of a request.
pub(crate) fn invalid(field: &str, message: impl Into<String>) -> UserOverridesError {
    UserOverridesError::Invalid(Problem::new(field, message).into())
}
