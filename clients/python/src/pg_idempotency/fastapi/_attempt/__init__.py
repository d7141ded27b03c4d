"""mode="attempt" for FastAPI."""
