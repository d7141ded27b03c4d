use pg_idempotency::{Error, Message, consume};

/// Returns false for a duplicate. Acknowledge the message after `Ok`.
async fn create_order(
    pool: &sqlx::PgPool, message_id: &str, item: &str,
) -> Result<bool, Error> {
    let message = Message::new("create-order", message_id);
    consume(pool, message, &item, async |tx| {
        let sql = "INSERT INTO orders (item) VALUES ($1)";
        sqlx::query(sql).bind(item).execute(tx).await?;
        Ok(())
    })
    .await
}
