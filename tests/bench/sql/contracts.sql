-- The operations of reservations and attempts, for the edition that the search_path selects.
SELECT configure_operation('order:v1', '{"retention": "1 day"}'),
       configure_operation('email:v1', '{"retention": "1 day", "reconcile": false}'),
       configure_operation('payment:v1', '{"retention": "1 day"}');
