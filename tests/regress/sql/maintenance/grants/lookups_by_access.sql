-- What find_request and find_attempt show at each access level.
\i tests/regress/helpers/start.psql
SELECT state FROM begin_attempt('shop', 'charge:v1', 'k', '{"cents": 5}', token => md5('')::uuid);
SELECT state FROM complete_attempt('shop', 'charge:v1', 'k', md5('')::uuid, '{"charge": 7}');
CREATE ROLE regress_reader;
CREATE ROLE regress_support;
CREATE ROLE regress_operator;
SELECT grant_idempotency('regress_reader', 'read', '{shop}'), grant_idempotency('regress_support', 'support', '{shop}'),
       grant_idempotency('regress_operator', 'operate', '{shop}');
PREPARE request (text) AS SELECT state, response FROM find_request($1, 'charge:v1', 'k');
PREPARE attempt (text) AS
    SELECT state, request, response, provider_key IS NOT NULL AS has_provider_key, token IS NOT NULL AS has_token
      FROM find_attempt($1, 'charge:v1', 'k');

SET ROLE regress_reader;
EXECUTE request('shop');
EXECUTE attempt('shop');

SET ROLE regress_support;
EXECUTE request('shop');
EXECUTE attempt('shop');
EXECUTE request('other');
EXECUTE attempt('other');
SELECT abandon_request('shop', 'charge:v1', 'new');

SET ROLE regress_operator;
EXECUTE request('shop');
EXECUTE attempt('shop');

-- Revoking a level removes its privileges, even if another role's level includes them too.
RESET ROLE;
SELECT revoke_idempotency('regress_support', 'support');
SET ROLE regress_support;
EXECUTE request('shop');

RESET ROLE;
DROP OWNED BY regress_reader, regress_support, regress_operator;
DROP ROLE regress_reader, regress_support, regress_operator;
