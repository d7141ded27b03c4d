-- The table into which the services' stubs insert an order. Omit this
-- file if you change them to use your own table.

CREATE TABLE item_order (
    purchase_id text PRIMARY KEY,
    account_id bigint NOT NULL,
    item text NOT NULL);

GRANT SELECT, INSERT, DELETE ON item_order TO webapp;
