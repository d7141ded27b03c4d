-- If arm.is_armed is on, each session begins with calls that install the extension's hooks and callbacks.
CREATE SCHEMA arm;
CREATE EXTENSION idempotency SCHEMA arm;
CREATE FUNCTION arm.use_extension() RETURNS event_trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = arm AS $$
DECLARE
    key text := gen_random_uuid();
BEGIN
    IF current_setting('arm.is_armed')::bool THEN
        PERFORM reserve_request('s', 'reserve:v1', key, '1');
        PERFORM complete_request('1'::jsonb);
        PERFORM begin_attempt('s', 'attempt:v1', key, '1');
        PERFORM run_sql_once('s', 'run:v1', key, '1', 'SELECT $1');
        RAISE LOG 'this session has used the extension';
    END IF;
END $$;
CREATE EVENT TRIGGER use_extension ON login EXECUTE FUNCTION arm.use_extension();
