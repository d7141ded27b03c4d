//! Calls that change a balance or look up such a change: their keys, requests and SQL functions.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::session::Row;

/// The accounts of the mixed workload and their initial balances. Three are small enough to run out.
pub const ACCOUNTS: [(i64, i64); 16] = {
    let mut accounts = [(0, 1_000_000); 16];
    let mut n = 0;
    while n < accounts.len() {
        accounts[n].0 = n as i64 + 1;
        n += 1;
    }
    accounts[3].1 = 3000;
    accounts[4].1 = 1000;
    accounts[5].1 = 40;
    accounts
};
/// How many keys of an account, or of a scope or subscriber, are in use at a time.
const KEYS: u32 = 30;
const MESSAGES: u32 = 100;
const OWNERS: u32 = 2;
/// The window of keys in use advances by one key after this many transactions.
const TRANSACTIONS_A_KEY: usize = 4;

/// The kind of record that a key has. Any function of that kind can be called with the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    Debit,
    /// A message of `consume_once`.
    Credit,
    /// A request to `run_once` or a similar function, whose effect credits an account.
    Deposit,
    /// A message to `accept_message` or a similar function, whose effect credits an account.
    Delivery,
    /// An attempt at work outside the database.
    Attempt,
    /// A log that a subscriber reads in order.
    Stream,
}

impl Kind {
    pub fn operation(self) -> &'static str {
        match self {
            Self::Debit => "debit:v1",
            Self::Credit => "consume:v1",
            Self::Deposit => "deposit:v1",
            Self::Delivery => "accept:v1",
            // An attempt's operation is in `Identity::owner`, and a log has no operation.
            Self::Attempt | Self::Stream => "",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Identity {
    pub kind: Kind,
    /// The scope or subscriber. For a debit, this is the account, and for an attempt, the operation.
    pub owner: String,
    pub key: String,
}

/// The functions under test. The statements for `Find` and `Abandon` return the state and the response. All others
/// return whether the call was replayed, and the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Function {
    DebitOnce,
    DebitRequest,
    DebitBatch,
    ConsumeOnce,
    RunOnce,
    RunOnceBounded,
    RunSqlOnce,
    RunBatch,
    Reserve,
    ReserveBounded,
    AcceptMessage,
    AcceptMessages,
    ConsumeBatch,
    Find,
    Abandon,
}

impl Function {
    fn of(kind: Kind) -> &'static [Function] {
        match kind {
            Kind::Debit => &[Self::DebitOnce, Self::DebitRequest, Self::DebitBatch],
            Kind::Credit => &[Self::ConsumeOnce],
            Kind::Deposit => &[
                Self::RunOnce,
                Self::RunOnceBounded,
                Self::RunSqlOnce,
                Self::RunBatch,
                Self::Reserve,
                Self::ReserveBounded,
            ],
            Kind::Delivery => &[
                Self::AcceptMessage,
                Self::AcceptMessages,
                Self::ConsumeBatch,
            ],
            Kind::Attempt | Kind::Stream => &[],
        }
    }

    pub fn performs(self) -> bool {
        !matches!(self, Self::Find | Self::Abandon)
    }
}

#[derive(Clone, Debug)]
pub struct Call {
    pub identity: Identity,
    pub account: i64,
    pub amount: i64,
    pub function: Function,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallResult {
    /// `None` if the function does not report it.
    pub replayed: Option<bool>,
    /// `None` if there is no response, as for messages.
    pub response: Option<String>,
}

impl CallResult {
    pub fn read(rows: &[Row]) -> Self {
        let value = |column: usize| rows.first().and_then(|row| row.get(column).cloned()?);
        Self {
            replayed: value(0).map(|text| text == "true"),
            response: value(1),
        }
    }

    /// Whether the call is known to have replayed an existing record.
    pub fn is_replay(&self) -> bool {
        self.replayed == Some(true)
    }
    /// Whether the call is known to have run the effect.
    pub fn is_effect(&self) -> bool {
        self.replayed == Some(false)
    }
}

impl Call {
    /// Returns the SQL. Its text parameters are the owner, key, amount and account, omitting unused trailing ones.
    pub fn statement(&self) -> String {
        let operation = self.identity.kind.operation();
        let select = "SELECT replayed::text, response::text FROM";
        let found = "SELECT state, response::text FROM";
        let movement = "movement($4::bigint, $3::bigint)";
        match self.function {
            Function::DebitOnce => "SELECT NULL, debit_once($1::bigint, $2, $3::bigint)::text".to_owned(),
            Function::DebitRequest => format!("{select} debit_request($1::bigint, $2, $3::bigint)"),
            Function::DebitBatch => format!("{select} debit_in_batch($1::bigint, $2, $3::bigint)"),
            Function::RunBatch => format!("{select} deposit_in_batch($1, $2, {movement})"),
            Function::ConsumeOnce => {
                "SELECT (consume_once($1, $2::uuid, $4::bigint, $3::bigint, to_jsonb($3::bigint)) IS NULL)::text, NULL".to_owned()
            }
            Function::RunOnce => format!("{select} run_once($1, 'deposit:v1', $2, {movement}, 'deposit(jsonb)')"),
            Function::RunOnceBounded => {
                format!("{select} run_once($1, 'deposit:v1', $2, {movement}, 'deposit(jsonb)', wait_timeout => '5 ms')")
            }
            Function::RunSqlOnce => format!("{select} run_sql_once($1, 'deposit:v1', $2, {movement}, 'SELECT deposit($1)')"),
            Function::Reserve => format!("{select} deposit_by_hand($1, $2, {movement}, NULL)"),
            Function::ReserveBounded => format!("{select} deposit_by_hand($1, $2, {movement}, '5 ms')"),
            Function::AcceptMessage => format!("SELECT (NOT deliver($1, $2, {movement}))::text, NULL"),
            Function::AcceptMessages => format!("SELECT (NOT deliver_in_batch($1, $2, {movement}))::text, NULL"),
            Function::ConsumeBatch => format!("SELECT (NOT deliver_by_effect($1, $2, {movement}))::text, NULL"),
            Function::Find => format!("{found} find_request($1, '{operation}', $2)"),
            Function::Abandon => format!("{found} abandon_request($1, '{operation}', $2)"),
        }
    }

    pub fn arguments(&self) -> Vec<Option<String>> {
        let all = [
            self.identity.owner.clone(),
            self.identity.key.clone(),
            self.amount.to_string(),
            self.account.to_string(),
        ];
        let needed = match self.function {
            Function::Find | Function::Abandon => 2,
            Function::DebitOnce | Function::DebitRequest | Function::DebitBatch => 3,
            _ => 4,
        };
        all.into_iter().take(needed).map(Some).collect()
    }

    pub fn debit(account: i64, key: String, amount: i64) -> Self {
        let owner = account.to_string();
        Self::new(
            Kind::Debit,
            owner,
            key,
            account,
            amount,
            Function::DebitRequest,
        )
    }

    pub fn message(subscriber: &str, number: u32, account: i64, amount: i64) -> Self {
        let (owner, id) = (subscriber.to_owned(), message_id(number));
        Self::new(
            Kind::Credit,
            owner,
            id,
            account,
            amount,
            Function::ConsumeOnce,
        )
    }

    fn new(
        kind: Kind,
        owner: String,
        key: String,
        account: i64,
        amount: i64,
        function: Function,
    ) -> Self {
        let identity = Identity { kind, owner, key };
        Self {
            identity,
            account,
            amount,
            function,
        }
    }

    /// Returns a random call. Its key comes from a small window that advances with the worker's transactions, so that
    /// first calls occur throughout the run. The key determines the amount, except in a few deliberate mismatches.
    pub fn random(rng: &mut StdRng, transaction: usize) -> Self {
        let first = (transaction / TRANSACTIONS_A_KEY) as u32;
        let kind = match rng.random_range(0..10) {
            0..4 => Kind::Debit,
            4..6 => Kind::Credit,
            6..9 => Kind::Deposit,
            _ => Kind::Delivery,
        };
        let window = if kind == Kind::Debit { KEYS } else { MESSAGES };
        let number = first + rng.random_range(0..window);
        let functions = Function::of(kind);
        let function = functions[rng.random_range(0..functions.len())];
        let owner = rng.random_range(0..OWNERS);
        let mut call = if kind == Kind::Debit {
            let account = ACCOUNTS[rng.random_range(0..ACCOUNTS.len())].0;
            Self::debit(
                account,
                format!("key-{number}"),
                1 + i64::from(number) * 7 % 19,
            )
        } else {
            let account = ACCOUNTS[number as usize % ACCOUNTS.len()].0;
            let key = match kind {
                Kind::Credit => message_id(number),
                _ => format!("key-{number}"),
            };
            let amount = 1 + i64::from(number) * 5 % 11;
            Self::new(
                kind,
                format!("owner-{owner}"),
                key,
                account,
                amount,
                function,
            )
        };
        call.function = match rng.random_range(0..100) {
            0..5 => Function::Find,
            5..7 if kind != Kind::Credit => Function::Abandon,
            _ => function,
        };
        if rng.random_bool(0.05) {
            call.amount += 1;
        }
        if kind == Kind::Debit && rng.random_bool(0.02) {
            call.amount = 1_000_000_000; // Exceeds every balance: rejected, and the key stays free.
        }
        call
    }
}

fn message_id(number: u32) -> String {
    format!("00000000-0000-0000-0000-{number:012}")
}
