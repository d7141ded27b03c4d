//! The rules by which an operation compares requests: ignored paths and default values.
//!
//! Each record stores the rules in effect when it was created, so that changing a contract never turns a replay into a
//! mismatch or lets a completed request run again.

use crate::json::path::Paths;
use crate::json::storage::StorageMode;
use crate::json::structures::{serialize, with_member};
use crate::json::view::{Defaults, View};
use crate::json::{defaults, digest};
use crate::pg::jsonb::{Node, OwnedJson};
use serde::{Deserialize, Serialize};

/// The version of the comparison algorithm. Records store it with their rules, so a version's behavior must never
/// change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u32)]
pub enum ComparisonRules {
    /// Adds the default values, then removes the ignored paths. `*` is an ordinary key.
    #[default]
    V1 = 1,
    /// Removes the ignored paths from the request and the defaults, then omits members that equal their default. `*`
    /// matches every element of an array.
    V2 = 2,
}

impl ComparisonRules {
    pub(super) fn from_version(version: u32) -> Option<Self> {
        match version {
            1 => Some(ComparisonRules::V1),
            2 => Some(ComparisonRules::V2),
            _ => None,
        }
    }
}

/// The JSON in a record's `comparison` column. Its member `defaults` is handled separately, because it can be nested
/// too deeply for recursive deserialization.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct ComparisonColumn {
    pub version: u32,
    pub ignored: Option<Vec<String>>,
    /// The digest of the normalized request, if the request is redacted or stored only as a digest.
    pub digest: Option<String>,
    /// The scope that was hashed into the digest, if `rename_subscriber` has since changed the record's scope.
    pub digest_scope: Option<String>,
    /// Set if neither the request nor a digest is stored, so that every request matches.
    pub nothing: Option<bool>,
}

/// The ignored paths and default values that are applied to requests before they are compared.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Comparison {
    rules: ComparisonRules,
    ignored: Paths,
    /// The values assumed for missing members.
    defaults: Option<OwnedJson>,
    /// `defaults` without the ignored paths. Set only for V2, which omits these values from a request.
    defaults_to_omit: Option<OwnedJson>,
}

impl Comparison {
    /// Builds the comparison for a contract. Only [`ComparisonRules::V2`] supports the wildcard `*`, so it is chosen if
    /// the paths or defaults contain one. Without a wildcard, both versions match the same requests, and V1 is used.
    pub fn new(ignored: Paths, defaults: Option<Node<'_>>) -> Self {
        let has_wildcard = ignored.has_wildcard() || defaults.is_some_and(defaults::has_wildcard);
        let rules = if has_wildcard {
            ComparisonRules::V2
        } else {
            ComparisonRules::V1
        };
        Self::with_rules(rules, ignored, defaults)
    }

    pub(super) fn with_rules(
        rules: ComparisonRules,
        ignored: Paths,
        defaults: Option<Node<'_>>,
    ) -> Self {
        Comparison {
            rules,
            defaults: defaults.map(OwnedJson::copy),
            defaults_to_omit: defaults
                .filter(|_| rules == ComparisonRules::V2)
                .map(|defaults| View::without(defaults, &ignored).to_json()),
            ignored,
        }
    }

    /// Whether there are no ignored paths and no default values, so that requests are compared for plain equality.
    pub fn is_plain(&self) -> bool {
        self.ignored.is_empty() && self.defaults.is_none()
    }

    /// Combines the current contract's rules (`self`) with the `recorded` rules of a record. The result has the current
    /// ignored paths and the default values of both. The record's defaults take precedence, because changing a default
    /// does not change what the stored request meant.
    pub fn merged_with(&self, recorded: &Comparison) -> Self {
        let current = self.defaults.as_ref().map(OwnedJson::node);
        let merged = recorded.defaults.as_ref().map(|recorded| {
            let added = current.map_or(Defaults::None, Defaults::Add);
            View::new(recorded.node()).with_defaults(added).to_json()
        });
        let defaults = merged.as_ref().map(OwnedJson::node).or(current);
        Comparison::new(self.ignored.clone(), defaults)
    }

    /// Returns a view of the request with the ignored paths and default values applied.
    pub fn normalize<'a>(&'a self, request: Node<'a>) -> View<'a> {
        let defaults = match (&self.defaults_to_omit, &self.defaults) {
            (Some(to_omit), _) => Defaults::Omit(to_omit.node()),
            (None, Some(to_add)) => Defaults::Add(to_add.node()),
            (None, None) => Defaults::None,
        };
        View::without(request, &self.ignored).with_defaults(defaults)
    }

    /// Returns the `comparison` column for a new record, or `None` if the whole request is stored and compared for
    /// plain equality. `identity` (scope, operation and request key) is hashed into the digest, so that equal requests
    /// under different keys get different digests.
    pub fn to_column(
        &self,
        mode: StorageMode,
        request: Node<'_>,
        identity: &[&[u8]],
    ) -> Option<OwnedJson> {
        if self.is_plain() && mode == StorageMode::Whole {
            return None;
        }
        let ignored = self.ignored.texts();
        let column = serialize(&ComparisonColumn {
            version: self.rules as u32,
            ignored: (!ignored.is_empty()).then(|| ignored.to_vec()),
            digest: matches!(mode, StorageMode::Redacted | StorageMode::Digest)
                .then(|| digest::compute(self.normalize(request), identity)),
            digest_scope: None,
            nothing: (mode == StorageMode::Nothing).then_some(true),
        });
        Some(match &self.defaults {
            Some(defaults) => with_member(&column, "defaults", defaults.node()),
            None => column,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::tests::parse;

    #[test]
    fn a_plain_comparison_stores_no_rules() {
        assert!(
            Comparison::default()
                .to_column(StorageMode::Whole, parse("{}"), &[])
                .is_none()
        );
    }

    #[test]
    fn identities_with_the_same_concatenation_give_different_digests() {
        let value = parse("1");
        assert_ne!(
            digest::compute(View::new(value), &[b"a", b"b"]),
            digest::compute(View::new(value), &[b"ab", b""])
        );
    }
}
