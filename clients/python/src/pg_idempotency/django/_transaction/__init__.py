"""mode="transaction" for Django."""
