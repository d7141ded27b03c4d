//! The files of `sql/`, in the order of the install script. A file refers only to objects that earlier files create.

pgrx::extension_sql_file!("../sql/shared.sql", name = "shared", bootstrap);
pgrx::extension_sql_file!("../sql/limits.sql", name = "limits", requires = ["shared"]);
pgrx::extension_sql_file!(
    "../sql/maintenance/contracts.sql",
    name = "contracts",
    requires = ["limits"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/purge_summary.sql",
    name = "purge_summary",
    requires = ["contracts"]
);
pgrx::extension_sql_file!(
    "../sql/account.sql",
    name = "account",
    requires = ["purge_summary"]
);
pgrx::extension_sql_file!(
    "../sql/request.sql",
    name = "request",
    requires = ["account"]
);
pgrx::extension_sql_file!(
    "../sql/import_source.sql",
    name = "import_source",
    requires = ["request"]
);
pgrx::extension_sql_file!(
    "../sql/request_import_batches.sql",
    name = "request_import_batches",
    requires = ["import_source"]
);
pgrx::extension_sql_file!(
    "../sql/request_import.sql",
    name = "request_import",
    requires = ["request_import_batches"]
);
pgrx::extension_sql_file!(
    "../sql/message.sql",
    name = "message",
    requires = ["request_import"]
);
pgrx::extension_sql_file!(
    "../sql/message_import.sql",
    name = "message_import",
    requires = ["message"]
);
pgrx::extension_sql_file!(
    "../sql/attempt.sql",
    name = "attempt",
    requires = ["message_import"]
);
pgrx::extension_sql_file!(
    "../sql/provider_secret.sql",
    name = "provider_secret",
    requires = ["attempt"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/contract_settings.sql",
    name = "contract_settings",
    requires = ["provider_secret"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/contract_changes.sql",
    name = "contract_changes",
    requires = ["contract_settings"]
);
pgrx::extension_sql_file!(
    "../sql/compression.sql",
    name = "compression",
    requires = ["contract_changes"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/retention.sql",
    name = "retention",
    requires = ["compression"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/reset.sql",
    name = "reset",
    requires = ["retention"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/purge.sql",
    name = "purge",
    requires = ["reset"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/purge_unfinished.sql",
    name = "purge_unfinished",
    requires = ["purge"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/citus_grants.sql",
    name = "citus_grants",
    requires = ["purge_unfinished"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/citus_calls.sql",
    name = "citus_calls",
    requires = ["citus_grants"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/citus.sql",
    name = "citus",
    requires = ["citus_calls"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/grants.sql",
    name = "grants",
    requires = ["citus"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/views.sql",
    name = "views",
    requires = ["grants"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/attention.sql",
    name = "attention",
    requires = ["views"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/recovery.sql",
    name = "recovery",
    requires = ["attention"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/metrics.sql",
    name = "metrics",
    requires = ["recovery"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/explain.sql",
    name = "explain",
    requires = ["metrics"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/citus_maintenance.sql",
    name = "citus_maintenance",
    requires = ["explain"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/citus_views.sql",
    name = "citus_views",
    requires = ["citus_maintenance"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/verify.sql",
    name = "verify",
    requires = ["citus_views"]
);
pgrx::extension_sql_file!(
    "../sql/maintenance/ownership.sql",
    name = "ownership",
    requires = ["verify"]
);
