#!/usr/bin/env bash
# sql/hosted/idempotency.sql is generated from the current sources, the extension's included.
exec python3 "$(dirname "${BASH_SOURCE[0]}")/../../scripts/hosted_sql.py" --check
