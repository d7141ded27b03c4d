use pg_idempotency::{Completion, Error, Failure, Key, Outcome, attempt};

enum Reply {
    Accepted { id: String },
    InvalidAddress,
    RateLimited,
}

/// `send` makes exactly one request, without retries or redirects.
async fn send_receipt(
    pool: &sqlx::PgPool, job_id: &str, to: &str,
    send: impl AsyncFnOnce(&str) -> std::io::Result<Reply>,
) -> Result<Outcome<String>, Error> {
    let key = Key::new("mail", "send-receipt:v1", job_id);
    // After an error from `?`, the email may have been sent.
    let call = async |_| match send(to).await? {
        Reply::Accepted { id } => Ok(Completion::new(id)),
        Reply::InvalidAddress => {
            Ok(Completion::refused("invalid address".to_owned()))
        }
        Reply::RateLimited => Err(Failure::not_performed("429")),
    };
    attempt(pool, key, &to, call, async |tx, id| {
        let sql = "INSERT INTO receipts VALUES ($1, $2)
                   ON CONFLICT (id) DO NOTHING";
        sqlx::query(sql).bind(id).bind(to).execute(tx).await?;
        Ok(())
    })
    .await
}
