"""mode="transaction" for FastAPI."""
