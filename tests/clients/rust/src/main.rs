//! Calls that are safe to retry, from Rust with tokio-postgres. Connects using PGHOST, PGPORT and so on.

use std::collections::{BTreeMap, VecDeque};
use std::env::var;
use std::time::Duration;

use serde_json::{Value, json};
use tokio_postgres::error::DbError;
use tokio_postgres::types::Json;
use tokio_postgres::{Client, Config, Error, NoTls, Transaction};
use uuid::Uuid;

type Result<T> = std::result::Result<T, Error>;
type Request = BTreeMap<&'static str, Value>;

/// Transient errors: a serialization failure, a deadlock, a key in use, or a server restart.
const REPEAT: [&str; 6] = ["40001", "40P01", "55P03", "57P01", "57P02", "57P03"];

const SHOP: i64 = 7;

async fn connect(name: &str) -> Result<Client> {
    let read = |name| var(name).unwrap_or_default();
    let (client, connection) = Config::new()
        .host(read("PGHOST"))
        .port(read("PGPORT").parse().unwrap_or(5432))
        .user(read("PGUSER"))
        .dbname(read("PGDATABASE"))
        .application_name(name)
        .connect(NoTls)
        .await?;
    // A connection error also fails the pending query, so this task's result can be ignored.
    tokio::spawn(connection);
    Ok(client)
}

/// Returns the server's error, or `None` if the connection was lost. A lost connection has either no server error or a
/// FATAL one, such as the 08P01 that a pooler sends when it loses its server.
fn server_error(error: &Error) -> Option<&DbError> {
    error
        .as_db_error()
        .filter(|error| error.severity() != "FATAL")
}
fn describe(error: &Error) -> String {
    match server_error(error) {
        None => "a lost connection".to_owned(),
        Some(error) => format!(
            "{} {}",
            error.code().code(),
            error.constraint().unwrap_or("")
        )
        .trim_end()
        .to_owned(),
    }
}

/// Reports a transient error and waits before the retry. Returns any other error.
async fn before_next(attempt: u32, error: Error) -> Result<()> {
    if server_error(&error).is_some_and(|error| !REPEAT.contains(&error.code().code())) {
        return Err(error);
    }
    println!("again after {}", describe(&error));
    let random = f64::from(Uuid::new_v4().as_bytes()[0]) / 255.0;
    tokio::time::sleep(Duration::from_millis(10 << attempt).mul_f64(random)).await;
    Ok(())
}

/// Runs `$call` in `$transaction`, and retries after transient errors. The caller generates the key beforehand.
macro_rules! repeating {
    ($name:expr, |$transaction:ident| $call:expr) => {{
        let mut attempt = 0;
        loop {
            let result = async {
                let mut client = connect($name).await?;
                let $transaction = client.transaction().await?;
                let result = $call.await?;
                $transaction.commit().await?;
                Ok(result)
            };
            match result.await {
                Err(error) if attempt < 8 => before_next(attempt, error).await?,
                result => break result,
            }
            attempt += 1;
        }
    }};
}

async fn debit(
    transaction: &Transaction<'_>,
    account: i64,
    key: Uuid,
    amount: i64,
) -> Result<String> {
    let row = transaction
        .query_one(
            "SELECT debit_once($1, $2::uuid::text, $3)",
            &[&account, &key, &amount],
        )
        .await?;
    Ok(format!("balance {}", row.get::<_, Value>(0)["balance"]))
}

async fn pay(
    transaction: &Transaction<'_>,
    key: Uuid,
    request: &Request,
    wait: Option<&str>,
) -> Result<String> {
    let row = transaction
        .query_one(
            "SELECT state, replayed, response
               FROM run_once($1::bigint::text, $2, $3::uuid::text, $4, $5::text::regprocedure, wait_timeout => $6::text::interval)",
            &[&SHOP, &"take-payment:v1", &key, &Json(request), &"take_payment(jsonb)", &wait],
        )
        .await?;
    let how = if row.get("replayed") {
        "replayed"
    } else {
        "new"
    };
    let response: Value = row.get("response");
    let customer = response["customer"].as_str().unwrap_or_default();
    Ok(format!(
        "payment {} of {customer}, {how}",
        response["payment_id"]
    ))
}

fn payment(customer: &str, cents: i64) -> Request {
    BTreeMap::from([("customer", json!(customer)), ("cents", json!(cents))])
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    // The first response is lost, and the retry receives the stored response.
    let key = Uuid::new_v4();
    println!(
        "{}",
        repeating!("unlucky-debit", |t| debit(&t, 1, key, 100))?
    );
    let key = Uuid::new_v4();
    println!("{}", repeating!("shop", |t| debit(&t, 2, key, 2))?);

    let (key, request) = (Uuid::new_v4(), payment("Zoë", 500));
    println!("{}", repeating!("shop", |t| pay(&t, key, &request, None))?);
    println!("{}", repeating!("shop", |t| pay(&t, key, &request, None))?);

    // Errors that a retry cannot fix.
    let other = payment("Zoë", 501);
    let mismatch: Result<String> =
        async { repeating!("shop", |t| pay(&t, key, &other, None)) }.await;
    let key = Uuid::new_v4();
    let overdraft: Result<String> = async { repeating!("shop", |t| debit(&t, 1, key, 5000)) }.await;
    for error in [mismatch, overdraft]
        .into_iter()
        .filter_map(|result| result.err())
    {
        println!("{}", describe(&error));
    }

    // Another transaction holds the key, and commits after the first attempt.
    let (key, request) = (Uuid::new_v4(), payment("bob", 500));
    let mut client = connect("shop").await?;
    let holder = client.transaction().await?;
    pay(&holder, key, &request, None).await?;
    let mut holder = Some(holder);
    let held = repeating!("shop", |t| async {
        let result = pay(&t, key, &request, Some("0")).await;
        if let Some(holder) = holder.take() {
            holder.commit().await?;
        }
        result
    });
    println!("{}", held?);

    // Another transaction uses the key after this one has taken its snapshot.
    let (key, request) = (Uuid::new_v4(), payment("eve", 500));
    let mut rival = Some(connect("shop").await?);
    let late = repeating!("shop", |t| async {
        t.batch_execute(
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM payment",
        )
        .await?;
        if let Some(mut rival) = rival.take() {
            let rival = rival.transaction().await?;
            pay(&rival, key, &request, None).await?;
            rival.commit().await?;
        }
        pay(&t, key, &request, None).await
    });
    println!("{}", late?);

    // Checks that the driver never retries by itself. The effect counts its invocations.
    let client = connect("shop").await?;
    print!("failed with");
    for sqlstate in ["22023", "40001", "40P01", "55P03", "55000", "P0001"] {
        let result = client
            .query_one(
                "SELECT state FROM run_once($1, $2, $3::uuid::text, $4, $5::text::regprocedure)",
                &[
                    &"shop-7",
                    &"fail:v1",
                    &Uuid::new_v4(),
                    &json!({ "sqlstate": sqlstate }),
                    &"fail(jsonb)",
                ],
            )
            .await;
        if let Some(code) = result.err().as_ref().and_then(Error::code) {
            print!(" {}", code.code());
        }
    }
    println!();

    // A consumer. The queue redelivers unacknowledged messages, so the consumer acknowledges only after the commit.
    let mut queue = VecDeque::from([(Uuid::new_v4(), 1_i64, 50_i64)]);
    while let Some((id, account, amount)) = queue.front() {
        let client = connect("unlucky-message").await?;
        match client
            .query_one(
                "SELECT consume_once($1, $2, $3, $4)",
                &[&"billing", id, account, amount],
            )
            .await
        {
            Ok(row) => {
                queue.pop_front();
                let balance: Option<i64> = row.get(0);
                println!(
                    "acknowledged, {}",
                    balance.map_or("applied before".to_owned(), |b| format!("balance {b}"))
                );
            }
            Err(error) if server_error(&error).is_none() => {
                println!("not acknowledged after {}", describe(&error))
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
