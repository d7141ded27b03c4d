# The alerts of docs/monitoring.md, for the metrics of sql_exporter.yml. Ages are in seconds.
groups:
  - name: idempotency
    interval: 15s
    rules:
      # The recovery job can reconcile a burst after one minute, so a pending period could miss it.
      - alert: IdempotencyAttemptsAccumulate
        expr: sum without (metric) (sql_idempotency_metrics{metric=~"stale_attempts|unknown_attempts"}) > 10
        keep_firing_for: 5m
        labels:
          severity: page
        annotations:
          summary: An operation has more than 10 unknown attempts
          description: >-
            Customers may have been charged and received an error. Check the latest deployment, the provider and the
            recovery job.

      # The job runs every minute, and one pass may take ten.
      - alert: IdempotencyRecoveryStopped
        expr: sql_idempotency_recovery{metric="age_seconds"} > 900
        labels:
          severity: page
        annotations:
          summary: The recovery job has not recorded a success for 15 minutes
          description: No unknown attempt is being reconciled. Check the job's schedule and log.

      # The window and the pending period add up to the five minutes. The last line finds a database that is scraped
      # only on standbys, and fires after the pending period alone.
      - alert: IdempotencyMonitoringFailed
        expr: |
          up{job="idempotency"} unless on (job, instance) (
              changes(sql_idempotency_metrics{metric="scraped_at"}[2m]) > 0
            and on (job, instance)
              changes(sql_idempotency_attention{metric="scraped_at"}[2m]) > 0
            and on (job, instance)
              changes(sql_idempotency_recovery{metric="scraped_at"}[2m]) > 0
          )
          or absent(up{job="idempotency"})
          or min by (job, system_identifier, database) (sql_idempotency_server) == 1
        for: 3m
        labels:
          severity: page
        annotations:
          summary: The queries of these alerts have returned no current data from the primary for 5 minutes
          description: The other alerts cannot fire. Check the connection to the primary, and the role's privileges.

      - alert: IdempotencyAttemptOverdue
        expr: max without (kind) (sql_idempotency_attention{kind=~"stale|unknown|retrying|released"}) > 900
        labels:
          severity: ticket
        annotations:
          summary: An attempt has needed attention for 15 minutes
          description: >-
            Read the recovery job's log, or follow docs/recovery.md#reconcile-by-hand.
            A verdict alone does not update your tables, such as a payment's row.

      - alert: IdempotencyTransactionPrepared
        expr: sql_idempotency_attention{kind="prepared"} > 300
        labels:
          severity: ticket
        annotations:
          summary: A prepared transaction has held keys for 5 minutes
          description: >-
            Calls with these keys wait. Ask the transaction manager whether to commit the transaction or roll it back.
            On Citus, never end it by hand.

      - alert: IdempotencyPurgeSlow
        expr: sql_idempotency_metrics{metric="expired_age_seconds"} > 172800
        labels:
          severity: ticket
        annotations:
          summary: Records are 2 days past their retention
          description: Check that the scheduled purge runs and finishes.

      - alert: IdempotencyRetentionMissing
        expr: |
          sql_idempotency_metrics{metric="records"} > 1000000
          unless ignoring (metric) sql_idempotency_metrics{metric="retention_seconds"}
        labels:
          severity: ticket
        annotations:
          summary: An operation without a retention has more than 1,000,000 records
          description: >-
            Its records are never purged. Unless that is intended, set a retention with configure_operation().
            It must outlast every retry, because a purged key can run again.

      - alert: IdempotencyRetryLate
        expr: |
          sql_idempotency_metrics{metric="replay_age_seconds"}
          / ignoring (metric) (sql_idempotency_metrics{metric="retention_seconds"} > 0) > 0.8
        labels:
          severity: ticket
        annotations:
          summary: A retry arrived after 80% of the retention
          description: >-
            A retry after the retention can run the effect again. Extend the retention with configure_operation().
