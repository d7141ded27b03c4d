//! The grants of `grant_idempotency`, and the rules that decide whether they permit a call. Does not call the server.

use crate::error::{Error, Result};
use core::cell::LazyCell;
use core::ffi::CStr;
use std::ffi::CString;

/// The access level of a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Use,
    Read,
    /// Like `Read`, but also shows stored requests and responses.
    Support,
    Operate,
}

impl Access {
    pub fn from_name(name: &[u8]) -> Option<Self> {
        match name {
            b"use" => Some(Access::Use),
            b"read" => Some(Access::Read),
            b"support" => Some(Access::Support),
            b"operate" => Some(Access::Operate),
            _ => None,
        }
    }

    /// Whether a grant of this access level also permits calls that require the level `other`.
    fn includes(self, other: Access) -> bool {
        match other {
            Access::Read => self != Access::Use,
            Access::Support => matches!(self, Access::Support | Access::Operate),
            Access::Use | Access::Operate => self == other,
        }
    }
}

/// The scopes to which a grant applies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scopes {
    All,
    One(Box<[u8]>),
    /// The single scope whose name is the value of this configuration parameter at the time of the call.
    Setting(CString),
}

/// A grant that applies to the caller, directly or through role membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub access: Access,
    pub scopes: Scopes,
}

/// Fails with 42501 unless a grant gives `access` to the scope. A grant whose configuration parameter is unset or empty
/// matches no scope. The `scope` closure is called only for grants that are limited to one scope.
pub fn permit(
    grants: &[Grant],
    access: Access,
    scope: impl FnOnce() -> Vec<u8>,
    setting: impl Fn(&CStr) -> Option<Vec<u8>>,
) -> Result<()> {
    let scope = LazyCell::new(scope);
    let allowed = grants.iter().any(|grant| {
        grant.access.includes(access)
            && match &grant.scopes {
                Scopes::All => true,
                Scopes::One(one) => **one == **scope,
                Scopes::Setting(name) => {
                    !scope.is_empty() && setting(name).is_some_and(|value| value == *scope)
                }
            }
    });
    if allowed {
        Ok(())
    } else {
        Err(Error::Scope)
    }
}

/// Whether any of the grants gives `access` to every scope.
pub fn permits_all(grants: &[Grant], access: Access) -> bool {
    grants
        .iter()
        .any(|grant| grant.access.includes(access) && grant.scopes == Scopes::All)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants(scopes: Scopes) -> [Grant; 1] {
        [Grant {
            access: Access::Use,
            scopes,
        }]
    }

    #[test]
    fn a_scope_is_granted_bytewise_and_for_one_access() {
        let unset = |_: &CStr| None;
        assert_eq!(
            permit(&[], Access::Use, || b"7".to_vec(), unset),
            Err(Error::Scope)
        );
        let seven = grants(Scopes::One(b"7".as_slice().into()));
        assert_eq!(permit(&seven, Access::Use, || b"7".to_vec(), unset), Ok(()));
        assert_eq!(
            permit(&seven, Access::Use, || b"07".to_vec(), unset),
            Err(Error::Scope)
        );
        assert_eq!(
            permit(&seven, Access::Operate, || b"7".to_vec(), unset),
            Err(Error::Scope)
        );
        let every = grants(Scopes::All);
        assert_eq!(
            permit(&every, Access::Use, || b"anything".to_vec(), unset),
            Ok(())
        );
        assert_eq!(
            permit(&every, Access::Read, || b"anything".to_vec(), unset),
            Err(Error::Scope)
        );
    }

    #[test]
    fn an_access_is_read_by_its_name() {
        let named =
            ["use", "read", "support", "operate", "own"].map(|n| Access::from_name(n.as_bytes()));
        let [known @ .., unknown] = named;
        let all = [Access::Use, Access::Read, Access::Support, Access::Operate];
        assert_eq!((known, unknown), (all.map(Some), None));
    }

    #[test]
    fn operate_includes_read() {
        let operator = [Grant {
            access: Access::Operate,
            scopes: Scopes::All,
        }];
        let permitted = |access| permit(&operator, access, || b"7".to_vec(), |_| None).is_ok();
        assert!(permitted(Access::Operate) && permitted(Access::Read) && !permitted(Access::Use));
        assert!(permits_all(&operator, Access::Read) && permits_all(&operator, Access::Support));
        let reader = [Grant {
            access: Access::Read,
            scopes: Scopes::One(b"7".as_slice().into()),
        }];
        assert!(!permits_all(&reader, Access::Read));
    }

    #[test]
    fn support_includes_read_only() {
        let supporter = [Grant {
            access: Access::Support,
            scopes: Scopes::All,
        }];
        let permitted = |access| permits_all(&supporter, access);
        assert!(permitted(Access::Support) && permitted(Access::Read));
        assert!(!permitted(Access::Use) && !permitted(Access::Operate));
    }

    #[test]
    fn a_setting_names_one_scope_and_fails_closed() {
        let set_to = |value: &'static [u8]| move |_: &CStr| Some(value.to_vec());
        let tenant = grants(Scopes::Setting(c"app.tenant_id".into()));
        assert_eq!(
            permit(&tenant, Access::Use, || b"7".to_vec(), set_to(b"7")),
            Ok(())
        );
        assert_eq!(
            permit(&tenant, Access::Use, || b"8".to_vec(), set_to(b"7")),
            Err(Error::Scope)
        );
        assert_eq!(
            permit(&tenant, Access::Use, || b"*".to_vec(), set_to(b"7")),
            Err(Error::Scope)
        );
        assert_eq!(
            permit(&tenant, Access::Use, || b"7".to_vec(), set_to(b"*")),
            Err(Error::Scope)
        );
        assert_eq!(
            permit(&tenant, Access::Use, || b"".to_vec(), set_to(b"")),
            Err(Error::Scope)
        );
        assert_eq!(
            permit(&tenant, Access::Use, || b"7".to_vec(), |_: &CStr| None),
            Err(Error::Scope)
        );
    }
}
