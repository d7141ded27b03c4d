-- An application for the tests that switch editions. It uses only the functions of 0.2.0.
CREATE TABLE public.sale (request jsonb);
CREATE FUNCTION public.sell(jsonb) RETURNS jsonb LANGUAGE sql
    AS $$ INSERT INTO public.sale VALUES ($1) RETURNING jsonb_build_object('sold', $1) $$;
GRANT SELECT, INSERT ON public.sale TO app;
INSERT INTO account SELECT n, 1000000 FROM generate_series(1, 10) AS n;
SELECT grant_idempotency('app', 'use', '{*}');
\ir calls.sql
