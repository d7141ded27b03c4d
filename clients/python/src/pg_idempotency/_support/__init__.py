"""Helpers for all other subpackages: logging, option checks, and code that depends on a library's release."""
