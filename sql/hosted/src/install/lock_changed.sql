-- Takes the locks in locks, and those on the relations in changed.
DECLARE
    next_lock pg_catalog.text;
BEGIN
    -- Application transactions lock these relations in any order, and one of them could be the victim of a deadlock. So
    -- only the first lock is awaited in full; if another is busy, all are released and that one is taken first. LOCK on
    -- a view would also lock its tables, so a view is locked by resetting an option that it does not have.
    locks := locks || ARRAY(SELECT CASE WHEN starts_with(o, 'VIEW ') THEN 'ALTER ' || o || ' RESET (check_option)'
                                        ELSE 'LOCK ' || o END
                              FROM unnest(changed) AS o GROUP BY o ORDER BY o COLLATE "C" DESC);
    FOR try IN 1..100 LOOP
        BEGIN
            FOREACH next_lock IN ARRAY locks LOOP
                EXECUTE next_lock;
                SET LOCAL lock_timeout = '100ms';
            END LOOP;
            EXIT;
        EXCEPTION WHEN lock_not_available THEN
            IF next_lock = locks[1] OR try = 100 THEN
                RAISE;
            END IF;
            locks := next_lock || array_remove(locks, next_lock);
        END;
    END LOOP;
    PERFORM set_config('lock_timeout', caller_timeout, true);
END;
