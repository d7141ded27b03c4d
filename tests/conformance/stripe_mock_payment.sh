# shellcheck shell=bash
# Starts the mock, runs the command that it prints to set its variables, and creates a payment.
need curl
read -r command < <(python3 -B tests/conformance/stripe_mock.py)
$command
curl --silent --noproxy '*' --oauth2-bearer "$STRIPE_API_KEY" "$STRIPE_API_BASE/v1/payment_intents" \
    --data 'amount=5&payment_method=pm_visa'
