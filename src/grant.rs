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

    /// Whether this level permits calls that need `required`. `Operate` includes `Support`, which includes `Read`.
    fn includes(self, required: Access) -> bool {
        match required {
            Access::Read => self != Access::Use,
            Access::Support => matches!(self, Access::Support | Access::Operate),
            Access::Use | Access::Operate => self == required,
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
/// matches no scope. `setting` reads such a parameter. `scope` is called only for grants that are limited to one scope.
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
                Scopes::One(granted) => granted[..] == scope[..],
                Scopes::Setting(name) => {
                    !scope.is_empty() && setting(name).is_some_and(|value| value == *scope)
                }
            }
    });
    if allowed { Ok(()) } else { Err(Error::Scope) }
}

pub fn permits_all(grants: &[Grant], access: Access) -> bool {
    grants
        .iter()
        .any(|grant| grant.access.includes(access) && grant.scopes == Scopes::All)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(access: Access, scopes: Scopes) -> [Grant; 1] {
        [Grant { access, scopes }]
    }

    /// Calls `permit` while no configuration parameter is set.
    fn check(grants: &[Grant], access: Access, scope: &[u8]) -> Result<()> {
        permit(grants, access, || scope.to_vec(), |_| None)
    }

    #[test]
    fn a_use_grant_permits_only_its_exact_scope_and_access_level() {
        assert_eq!(check(&[], Access::Use, b"7"), Err(Error::Scope));
        let seven = grant(Access::Use, Scopes::One(b"7".as_slice().into()));
        assert_eq!(check(&seven, Access::Use, b"7"), Ok(()));
        assert_eq!(check(&seven, Access::Use, b"07"), Err(Error::Scope));
        assert_eq!(check(&seven, Access::Operate, b"7"), Err(Error::Scope));
        let all = grant(Access::Use, Scopes::All);
        assert_eq!(check(&all, Access::Use, b"anything"), Ok(()));
        assert_eq!(check(&all, Access::Read, b"anything"), Err(Error::Scope));
    }

    #[test]
    fn an_access_level_is_parsed_from_its_name() {
        let parsed =
            ["use", "read", "support", "operate"].map(|name| Access::from_name(name.as_bytes()));
        let expected = [Access::Use, Access::Read, Access::Support, Access::Operate];
        assert_eq!(parsed, expected.map(Some));
        assert_eq!(Access::from_name(b"own"), None);
    }

    #[test]
    fn operate_includes_read() {
        let operator = grant(Access::Operate, Scopes::All);
        let permitted = |access| check(&operator, access, b"7").is_ok();
        assert!(permitted(Access::Operate) && permitted(Access::Read) && !permitted(Access::Use));
        assert!(permits_all(&operator, Access::Read) && permits_all(&operator, Access::Support));
        let reader = grant(Access::Read, Scopes::One(b"7".as_slice().into()));
        assert!(!permits_all(&reader, Access::Read));
    }

    #[test]
    fn support_includes_read_but_not_use_or_operate() {
        let supporter = grant(Access::Support, Scopes::All);
        let permitted = |access| permits_all(&supporter, access);
        assert!(permitted(Access::Support) && permitted(Access::Read));
        assert!(!permitted(Access::Use) && !permitted(Access::Operate));
    }

    #[test]
    fn a_setting_grants_only_the_scope_it_names_and_none_if_empty() {
        let tenant = grant(Access::Use, Scopes::Setting(c"app.tenant_id".into()));
        let check_with_setting = |scope: &str, value: Option<&str>| {
            let setting = |_: &CStr| value.map(|value| value.as_bytes().to_vec());
            permit(&tenant, Access::Use, || scope.as_bytes().to_vec(), setting)
        };
        assert_eq!(check_with_setting("7", Some("7")), Ok(()));
        assert_eq!(check_with_setting("8", Some("7")), Err(Error::Scope));
        assert_eq!(check_with_setting("*", Some("7")), Err(Error::Scope));
        assert_eq!(check_with_setting("7", Some("*")), Err(Error::Scope));
        assert_eq!(check_with_setting("", Some("")), Err(Error::Scope));
        assert_eq!(check_with_setting("7", None), Err(Error::Scope));
    }
}
