"""mode="attempt" for Django."""
