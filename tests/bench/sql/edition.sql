-- Gives the SQL edition, in schema edition, the same rows as the extension.
INSERT INTO edition.account TABLE public.account;
-- Leaves the same free space as in the other tables of accounts.
UPDATE edition.account SET balance = balance;
INSERT INTO edition.request_result TABLE public.request_result;
INSERT INTO edition.idempotency_record TABLE public.idempotency_record;
INSERT INTO edition.idempotency_attempt_history TABLE public.idempotency_attempt_history;
