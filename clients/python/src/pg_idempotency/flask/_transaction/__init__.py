"""mode="transaction" for Flask."""
