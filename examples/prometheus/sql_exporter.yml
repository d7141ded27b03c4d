# The queries for https://github.com/justwatchcom/sql_exporter. README.md describes the setup.
#
# The exporter keeps serving a query's last result while the query fails or hangs. Each query therefore returns the
# metric scraped_at, and IdempotencyMonitoringFailed fires if that stops changing.
jobs:
  - name: idempotency
    # A failed charge is visible for at least the recovery job's older_than of 60 seconds. Keep the interval below that.
    interval: 30s
    connections:
      - '{{DATABASE_URL}}'
    queries:
      # One row per column, because the exporter logs an error for each NULL value. The view is empty both in a new
      # database and for a role that lacks access to all scopes. Only the second is a failure, so it omits scraped_at.
      - name: idempotency_metrics
        help: The numeric columns of idempotency_metrics.
        labels: [operation, metric]
        values: [value]
        query: |
          SELECT m.operation, c.key AS metric, c.value::float8 AS value
            FROM idempotency.idempotency_metrics AS m, jsonb_each(to_jsonb(m)) AS c
           WHERE jsonb_typeof(c.value) = 'number'
          UNION ALL
          SELECT '', 'scraped_at', extract(epoch FROM now())
           WHERE idempotency.idempotency_has_access('read')

      - name: idempotency_attention
        help: The age of the oldest entry of each kind in idempotency_attention.
        labels: [operation, kind, metric]
        values: [value]
        query: |
          SELECT COALESCE(operation, '') AS operation, kind, 'age_seconds' AS metric,
                 extract(epoch FROM now() - min(since))::float8 AS value
            FROM idempotency.idempotency_attention
           WHERE kind <> 'purge'
           GROUP BY operation, kind
          UNION ALL
          SELECT '', '', 'scraped_at', extract(epoch FROM now())

      # Only applications with a recovery job have this table. query_to_xml lets a plain query read it if it exists.
      - name: idempotency_recovery
        help: The time since the recovery job last recorded a success.
        labels: [operation, metric]
        values: [value]
        query: |
          SELECT operation, 'age_seconds' AS metric, extract(epoch FROM now() - succeeded_at)::float8 AS value
            FROM pg_tables, xmltable('/table/row'
                     PASSING query_to_xml(format('TABLE %I.%I', schemaname, tablename), false, false, '')
                     COLUMNS operation text, succeeded_at timestamptz)
           WHERE schemaname = 'public' AND tablename = 'recovery_jobs'
          UNION ALL
          SELECT '', 'scraped_at', extract(epoch FROM now())

      # A primary and its physical standbys have the same system identifier.
      - name: idempotency_server
        help: Whether the server is a standby.
        labels: [system_identifier, metric]
        values: [value]
        query: |
          SELECT system_identifier::text, 'in_recovery' AS metric, pg_is_in_recovery()::int::float8 AS value
            FROM pg_control_system()
