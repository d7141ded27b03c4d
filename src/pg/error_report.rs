//! Builds the fields of an error before it is raised. This module does not call PostgreSQL.

use std::borrow::Cow;

/// The fields of an error, as PostgreSQL reports them to the client.
#[derive(Debug, PartialEq, Eq)]
pub struct ErrorReport {
    pub sqlstate: &'static str,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<Cow<'static, str>>,
    /// The error's constraint name: a reason such as `idempotency_scope`, or the name of a violated constraint.
    pub constraint: Option<&'static str>,
    pub schema: Option<String>,
    pub table: Option<&'static str>,
}

impl ErrorReport {
    pub fn new(sqlstate: &'static str, message: impl Into<String>) -> Self {
        ErrorReport {
            sqlstate,
            message: message.into(),
            detail: None,
            hint: None,
            constraint: None,
            schema: None,
            table: None,
        }
    }

    /// Sets the reason, a name by which clients recognize the error, as the constraint name. Citus and some drivers
    /// drop that field, so the reason also starts DETAIL. Released client packages parse "Reason: NAME." and the space
    /// after it, so that wording must not change.
    pub fn reason(mut self, reason: &'static str) -> Self {
        self.constraint = Some(reason);
        self.detail = Some(format!("Reason: {reason}."));
        self
    }

    pub fn hint(mut self, hint: impl Into<Cow<'static, str>>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub fn more_detail(mut self, sentence: &str) -> Self {
        let detail = self.detail.get_or_insert_default();
        if !detail.is_empty() {
            detail.push(' ');
        }
        detail.push_str(sentence);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_detail_appends_a_sentence() {
        let detail = |report: ErrorReport| report.more_detail("More.").detail;
        let plain = ErrorReport::new("22023", "wrong");
        assert_eq!(detail(plain).as_deref(), Some("More."));
        let with_reason = ErrorReport::new("22023", "wrong").reason("why");
        assert_eq!(detail(with_reason).as_deref(), Some("Reason: why. More."));
    }
}
