//! The limits on arguments and stored values. `sql/limits.sql` defines them for SQL code, and the regression test
//! `limits_agree` compares both files with `docs/reference-errors.md`.

/// Upper bounds on the records that any release may have stored. Lookups, comparisons and replays use these bounds, so
/// that lowering a limit on new input never makes an existing record unusable. Never lower them.
pub mod stored {
    /// The maximum size of a request, message or response, both as `jsonb` and as text: 200 MiB. A row with two such
    /// values stays below the server's 1 GB limit on a COPY line, even if a dump doubles every backslash.
    pub const BODY_BYTES: usize = 200 * 1024 * 1024;

    /// The maximum nesting depth of a request, message or response. The server can build `jsonb` values that are too
    /// deep for its own parser, and a dump that contains one could not be restored. Parsing a value of this depth takes
    /// less than half of the server's stack.
    pub const BODY_LEVELS: usize = 5_000;

    /// The maximum length of a lease, in days.
    pub const LEASE_DAYS: i64 = 30;

    /// The maximum length of a lease, in microseconds.
    pub const LEASE: i64 = LEASE_DAYS * 86_400_000_000;
}

/// The maximum length of a scope, subscriber or operation, and the default limit for a request key, in bytes. Scope,
/// operation and key together must fit in one B-tree index entry.
pub const MAX_NAME_BYTES: usize = 255;

/// The longest request key that a contract may allow, in bytes.
pub const CONTRACT_KEY_LIMIT: usize = 1024;

/// The maximum number of messages or positions in one batch.
pub const MAX_BATCH: usize = 10_000;

/// The maximum `max_rows` of `claim_stale_attempts`.
pub const MAX_CLAIMED: i32 = 10_000;

/// The maximum length of a note in an attempt's history, in bytes.
pub const MAX_NOTE_BYTES: usize = 8192;

/// The default size limit of a request, message or response, in bytes. It applies to both the `jsonb` and the text
/// form.
pub const DEFAULT_BODY_BYTES: usize = 16 * 1024 * 1024;

/// The longest lease that a call may request, in days. A worker that needs more time must renew its lease.
pub const MAX_LEASE_DAYS: i64 = stored::LEASE_DAYS;

/// [`MAX_LEASE_DAYS`] in microseconds.
pub const MAX_LEASE: i64 = MAX_LEASE_DAYS * 86_400_000_000;

/// The default lease of an attempt, in microseconds: one minute.
pub const DEFAULT_LEASE: i64 = 60_000_000;

/// The minimum and maximum space for a stored refusal's message, detail and hint together, in bytes. The space is the
/// contract's response size limit, clamped to this range so that a small limit does not truncate error texts.
pub const REFUSAL_BYTES: (usize, usize) = (8 * 1024, 16 * 1024 * 1024);

/// The maximum number of differing paths that a mismatch error lists.
pub const MAX_DIFFERENCES: usize = 8;

/// The maximum length of each path in a mismatch error, in bytes.
pub const MAX_PATH_BYTES: usize = 120;

/// The maximum length of a scope, operation or key in an error's context, in characters.
pub const MAX_SHOWN_CHARACTERS: usize = 100;

/// The maximum number of contracts that a session caches. It bounds memory use if a client sends arbitrary operation
/// names.
pub const MAX_CACHED_CONTRACTS: usize = 1000;
