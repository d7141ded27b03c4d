"""The core of mode="transaction", which all adapters share."""
