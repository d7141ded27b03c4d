# A replay does not wait for a transaction that has locked or updated the account or the record.

setup
{
    INSERT INTO account VALUES (1, 1000);
    CREATE VIEW total AS
        SELECT account_id, balance,
               (SELECT count(*) FROM request_result AS r
                 WHERE r.account_id = a.account_id) AS requests,
               (SELECT count(*) FROM processed_message AS m
                 WHERE m.account_id = a.account_id) AS messages
          FROM account AS a ORDER BY account_id;
}
teardown
{
    DROP VIEW total;
    DELETE FROM request_result;
    DELETE FROM processed_message;
    DELETE FROM account;
}

session holder
step h_first {
    SELECT debit_once(1, 'k', 100);
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) AS balance;
}
step h_begin { BEGIN; }
step h_other { SELECT debit_once(1, 'other', 1); }
step h_account { SELECT balance FROM account FOR UPDATE; }
step h_record {
    SELECT request_key FROM request_result FOR UPDATE;
    SELECT account_id FROM processed_message FOR UPDATE;
}
step h_update { UPDATE request_result SET response = jsonb_build_object('balance', 0); }
step h_commit { COMMIT; }
step h_rollback { ROLLBACK; }

session reader
setup { SET lock_timeout = '10s'; }
step r_debit { SELECT replayed, response FROM debit_request(1, 'k', 100); }
step r_consume {
    SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 50) IS NULL AS redelivery;
}
step r_mismatch { SELECT debit_once(1, 'k', 101); }

session oracle
step total { TABLE total; }

permutation h_first h_begin h_other r_debit r_consume r_mismatch h_commit total
permutation h_first h_begin h_account r_debit r_consume r_mismatch h_commit total
permutation h_first h_begin h_record r_debit r_consume r_mismatch h_commit total
permutation h_first h_begin h_update r_debit h_rollback r_debit total
