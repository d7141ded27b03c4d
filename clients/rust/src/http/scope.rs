//! The user or tenant that a key belongs to.

use crate::database::{Error, Mistake};

/// What the layer's scope function returns: a string, an integer, a `Uuid`, an `Option` of one of these, or
/// [`Scope::UNPROTECTED`].
///
/// `None` or a blank string results in status 500, because users who shared a scope would receive each other's
/// responses. So does a [missing value](crate::Key::new) that was formatted into the string.
#[derive(Clone, Debug)]
pub struct Scope(Option<String>);

impl Scope {
    /// Ignores the request's key. A handler that takes `Tx` still runs in a transaction.
    ///
    /// Return this for guests, but not for expired credentials: the retry of a committed request would run again. With
    /// `required` or `scope_setting`, it results in status 500.
    ///
    /// A route that authenticates too late would treat every user as a guest, so an ignored key is reported like an
    /// [unused transaction](crate::axum::UnusedTransaction).
    ///
    /// ```
    /// # use pg_idempotency::axum::Scope;
    /// # let user: Option<i64> = None;
    /// let scope = user.map_or(Scope::UNPROTECTED, Scope::from);
    /// ```
    pub const UNPROTECTED: Self = Self(None);

    /// Returns `None` for an unprotected request. The database's limit is repeated, because it does not see the scope
    /// of a request without a key, which `scope_setting` uses too.
    pub(crate) fn validate(self) -> Result<Option<String>, Error> {
        if self.0.as_ref().is_some_and(|name| name.trim().is_empty() || name.len() > 255 || name.contains('\0')) {
            return Err(Mistake::SCOPE.error(
                "the scope function must return an integer, a UUID or a string of 1 to 255 bytes; authenticate before \
                 the Tx extractor runs (in attempt mode, in middleware outside the layer, such as \
                 middleware::from_extractor); return Scope::UNPROTECTED only for a guest, and respond with 401 if a \
                 login has expired",
            ));
        }
        Ok(self.0)
    }
}

macro_rules! scope_from {
    ($($type:ty),+) => {$(
        impl From<$type> for Scope {
            fn from(name: $type) -> Self {
                Self(Some(name.to_string()))
            }
        }
    )+};
}
scope_from!(String, &str, i32, i64, u32, u64, uuid::Uuid, &uuid::Uuid);

impl<T: Into<Scope>> From<Option<T>> for Scope {
    fn from(scope: Option<T>) -> Self {
        // `Self(None)` would mean `UNPROTECTED`, so a missing scope becomes a blank one, which `validate` rejects.
        scope.map_or_else(|| "".into(), Into::into)
    }
}
