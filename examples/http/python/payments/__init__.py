"""The payment recipe, which docs/payments.md explains."""
