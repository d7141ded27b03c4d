-- Installed under the names of the install scripts that let an ordinary role run code as a superuser. It overwrites
-- them on a server that had those releases. Databases of those versions keep working, and can be updated.
\echo Use "CREATE EXTENSION idempotency" without VERSION to install the current version. \quit

DO $do$
BEGIN
    RAISE invalid_parameter_value USING MESSAGE = 'this version of extension "idempotency" can no longer be installed',
        HINT = 'Omit VERSION. To create the extension on a new Citus worker, update it on the coordinator first.';
END
$do$;
