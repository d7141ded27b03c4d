-- Applies the steps that only an update from an old version needs. find_installed.sql has decided which.
BEGIN
    IF installed_version = '0.2.0' THEN
        DROP TRIGGER idempotency_record_finished ON idempotency_record;
        DROP INDEX idempotency_record_open_idx;
        DROP FUNCTION idempotency_fail, idempotency_invalid, idempotency_wrong_state, idempotency_check_name,
            idempotency_check_identity, idempotency_check_body, idempotency_check_status, idempotency_bound,
            idempotency_differences, idempotency_mismatch, idempotency_check_state, idempotency_insert,
            idempotency_insert_within, idempotency_effects, idempotency_effect, idempotency_no_account,
            idempotency_debit, idempotency_outcome_of, idempotency_reserve, idempotency_finish, idempotency_is_own,
            idempotency_reservations, idempotency_require_finished, idempotency_check_command,
            idempotency_accepted_state, idempotency_accept, idempotency_functions;
    ELSIF lacks_reconcile THEN
        ALTER TABLE operation_contract ADD COLUMN IF NOT EXISTS reconcile bool;
    END IF;
    IF has_state_check THEN
        ALTER TABLE idempotency_record DROP CONSTRAINT IF EXISTS idempotency_record_state_check;
    END IF;
END;
