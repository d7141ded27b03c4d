-- Gives the SQL edition, in schema edition, its callers and the same rows as the extension.
GRANT USAGE ON SCHEMA edition TO bench;
SELECT edition.grant_idempotency(role, 'use', '{*}') FROM unnest('{bench_edition,bench_edition_lz4}'::regrole[]) AS role;
INSERT INTO edition.account TABLE public.account;
INSERT INTO edition.request_result TABLE public.request_result;
INSERT INTO edition.idempotency_record TABLE public.idempotency_record;
