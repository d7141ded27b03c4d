//! The statements on batches of messages, and on stream positions.

use super::Template;
use crate::value::ColumnType::{Bigint, Jsons, Text, Texts, Timestamp};

pub const FIND_MANY: Template = (
    "SELECT message_id, message, comparison, accepted_at, {xmin} FROM {schema}.accepted_message
      WHERE subscriber OPERATOR(pg_catalog.=) $1 AND message_id OPERATOR(pg_catalog.=) ANY ($2)",
    &[Text, Texts],
);

/// Inserts a batch for subscriber $1, and returns the IDs that were new. $2 to $4 are parallel arrays with one element
/// per message. Rows are inserted in message ID order, so that two concurrent batches cannot deadlock.
pub const RESERVE_MANY: Template = (
    "INSERT INTO {schema}.accepted_message (subscriber, message_id, message, comparison)
     SELECT $1, n.* FROM ROWS FROM (pg_catalog.unnest($2), pg_catalog.unnest($3), pg_catalog.unnest($4))
         AS n (message_id, message, comparison)
      ORDER BY n.message_id COLLATE pg_catalog.\"C\"
     ON CONFLICT (subscriber, message_id) DO NOTHING RETURNING message_id",
    &[Text, Texts, Jsons, Jsons],
);

pub const DELETE_MANY: Template = (
    "DELETE FROM {schema}.accepted_message
      WHERE subscriber OPERATOR(pg_catalog.=) $1 AND message_id OPERATOR(pg_catalog.=) ANY ($2)
     RETURNING message_id",
    &[Text, Texts],
);

pub const FIND_POSITION: Template = (
    "SELECT position, {xmin} FROM {schema}.accepted_position
      WHERE subscriber OPERATOR(pg_catalog.=) $1 AND stream OPERATOR(pg_catalog.=) $2",
    &[Text, Text],
);

/// Accepts the positions $5 to $3 of a stream, by storing $3. Returns no row if the stored position has already reached
/// $5. The time $4 is a parameter because Citus rejects volatile functions in DO UPDATE.
pub const ADVANCE_POSITION: Template = (
    "INSERT INTO {schema}.accepted_position AS p (subscriber, stream, position, accepted_at)
     VALUES ($1, $2, $3, $4)
     ON CONFLICT (subscriber, stream) DO UPDATE SET position = $3, accepted_at = $4
      WHERE p.position OPERATOR(pg_catalog.<) $5 RETURNING position",
    &[Text, Text, Bigint, Timestamp, Bigint],
);
