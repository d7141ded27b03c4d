//! The examples of `consume` and `attempt` in docs/rust.md, and the first route of docs/axum.md. `include!` cannot read
//! a block of a page, so each test compiles a copy, and checks that the page has the same text.

use crate::support::Database;

fn assert_on_page(code: &str) {
    let pages = concat!(include_str!("../../../../docs/rust.md"), include_str!("../../../../docs/axum.md"));
    assert!(pages.contains(&format!("```rust\n{code}```")), "the manual differs from the copy in manual/:\n{code}");
}

mod consume {
    include!("manual/consume.rs");

    #[tokio::test]
    async fn applies_each_message_once() {
        super::assert_on_page(include_str!("manual/consume.rs"));
        let database = super::Database::new(1).await;
        for (id, item, is_first) in [("m-1", "lamp", true), ("m-1", "lamp", false), ("m-2", "desk", true)] {
            assert_eq!(create_order(&database.pool, id, item).await.unwrap(), is_first);
        }
        assert_eq!(database.take_orders().await, ["lamp", "desk"]);
    }
}

mod attempt {
    include!("manual/attempt.rs");

    #[tokio::test]
    async fn sends_each_receipt_or_leaves_it_unknown() {
        super::assert_on_page(include_str!("manual/attempt.rs"));
        let database = super::Database::new(1).await;
        sqlx::query("CREATE TABLE receipts (id text UNIQUE, address text)").execute(&database.pool).await.unwrap();
        let deliver = async |job, reply| send_receipt(&database.pool, job, "ada", async |_| reply).await;
        let accepted = |id: &str| Ok(Reply::Accepted { id: id.into() });

        assert!(matches!(deliver("busy", Ok(Reply::RateLimited)).await, Err(Error::NotPerformed(_))));
        for id in ["first", "second"] {
            assert_eq!(deliver("busy", accepted(id)).await.unwrap().response, "first");
        }
        for reply in [Ok(Reply::InvalidAddress), accepted("third")] {
            assert!(deliver("invalid", reply).await.unwrap().refused);
        }
        // The row already exists, as it does after a recovery.
        assert_eq!(deliver("recovered", accepted("first")).await.unwrap().response, "first");
        let timeout = Err(std::io::ErrorKind::TimedOut.into());
        assert!(matches!(deliver("lost", timeout).await, Err(Error::ResponseNotStored(_))));
        assert!(matches!(deliver("lost", accepted("fourth")).await, Err(Error::OutcomeUnknown(_))));
        assert_eq!(database.text("SELECT string_agg(id || ' ' || address, ',') FROM receipts").await, "first ada");
    }
}

mod route {
    use crate::support::{keyed, send_body};

    include!("manual/route.rs");

    #[tokio::test]
    async fn creates_one_order_for_each_customer_and_key() {
        super::assert_on_page(include_str!("manual/route.rs"));
        let database = super::Database::new(1).await;
        sqlx::query("ALTER TABLE orders ADD customer text").execute(&database.pool).await.unwrap();
        let app = app(database.pool.clone());
        let request = || keyed("k").uri("/orders");
        let order = async |customer| send_body(&app, request().header("x-customer", customer), "lamp").await;

        assert_eq!(order("ada").await.status, 200);
        assert!(order("ada").await.replayed);
        assert!(!order("bob").await.replayed);
        assert_eq!(send_body(&app, request(), "lamp").await.status, 401);
        assert_eq!(database.text("SELECT string_agg(customer, ' ' ORDER BY id) FROM orders").await, "ada bob");
    }
}
