"""Work outside the database that is not a payment."""


def send_invitation(email: str) -> None:
    """Stands in for a mail service: prints the message, and raises an exception if the address is invalid."""
    if "@" not in email:
        raise ValueError("the mail service has rejected the address")
    print(f"invitation sent to {email}", flush=True)


def enqueue_receipt(order_id: int) -> None:
    """Stands in for a job queue outside this database, whose worker reads the order on another connection."""
    print(f"receipt enqueued for order {order_id}", flush=True)
