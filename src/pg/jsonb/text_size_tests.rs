//! Compares our reading, writing and measuring of `jsonb` with the server's.

#[pgrx::pg_schema]
mod tests {
    use crate::json;
    use crate::pg::jsonb::text_size::{TextSize, measure};
    use crate::pg::jsonb::{self, Node};
    use crate::pg::memory::Memory;
    use crate::value::Json;
    use pgrx::AnyElement;
    use pgrx::prelude::*;

    /// Calls `check` for each value that a query returns, passing the size and text that the server computes for it.
    fn for_each_value(query: &str, mut check: impl FnMut(Json<'_>, TextSize, &str)) {
        let sql = format!(
            "SELECT j, octet_length(j::text)::bigint, pg_temp.levels(j)::bigint, j::text FROM ({query}) AS v (j)"
        );
        Spi::connect(|client| {
            let rows = client.select(&sql, None, &[]).expect("values");
            assert!(!rows.is_empty());
            for row in rows {
                let json: AnyElement = row.get(1).expect("a value").expect("not null");
                // SAFETY: the column is jsonb; the copy lives as long as the query.
                let json = unsafe { Memory::for_test().copy_json(json.datum()) };
                let size = |column| {
                    let size: i64 = row.get(column).expect("a size").expect("not null");
                    usize::try_from(size).expect("a size")
                };
                let expected = TextSize {
                    bytes: size(2),
                    levels: size(3),
                    has_special_number: false,
                };
                let text: String = row.get(4).expect("a text").expect("not null");
                check(json, expected, &text);
            }
        });
    }

    /// Creates `levels`, which returns the nesting depth of a value, and `any_json`, which returns a random value.
    fn create_sql_helpers() {
        Spi::run(
            r#"
            CREATE FUNCTION pg_temp.levels(j jsonb) RETURNS int LANGUAGE plpgsql AS $$
            BEGIN
                RETURN CASE jsonb_typeof(j)
                    WHEN 'array' THEN 1 + coalesce((SELECT max(pg_temp.levels(e)) FROM jsonb_array_elements(j) AS e), 0)
                    WHEN 'object' THEN 1 + coalesce((SELECT max(pg_temp.levels(value)) FROM jsonb_each(j)), 0)
                    ELSE 0 END;
            END $$;
            CREATE FUNCTION pg_temp.any_of(VARIADIC choices jsonb[]) RETURNS jsonb LANGUAGE sql VOLATILE AS $$
                SELECT choices[1 + floor(random() * cardinality(choices))::int]
            $$;
            CREATE FUNCTION pg_temp.any_json(depth int) RETURNS jsonb LANGUAGE plpgsql VOLATILE AS $$
            DECLARE
                size int := floor(random() ^ 3 * 70);
            BEGIN
                IF depth = 0 OR random() < 0.4 THEN
                    RETURN CASE floor(random() * 4)::int
                        WHEN 0 THEN pg_temp.any_of('null', 'true', 'false', '[]', '{}')
                        WHEN 1 THEN to_jsonb((random() * 10 ^ floor(random() * 20))::numeric
                                             * ('1e' || floor(random() * 600 - 300)::text)::numeric * sign(random() - 0.3)::int)
                        WHEN 2 THEN to_jsonb(round((random() * 1000)::numeric, floor(random() * 30)::int))
                        ELSE to_jsonb(repeat(chr(1 + floor(random() ^ 2 * 900)::int), floor(random() * 40)::int)
                                      || chr(1 + floor(random() * 200)::int)) END;
                ELSIF random() < 0.5 THEN
                    RETURN (SELECT coalesce(jsonb_agg(pg_temp.any_json(depth - 1)), '[]') FROM generate_series(1, size) AS n);
                END IF;
                RETURN (SELECT coalesce(jsonb_object_agg(chr(n) || n, pg_temp.any_json(depth - 1)), '{}') FROM generate_series(1, size) AS n);
            END $$;
            "#,
        )
        .expect("functions");
    }

    #[pg_test]
    fn measured_size_matches_the_servers_text() {
        create_sql_helpers();
        let check = |json: Json<'_>, expected: TextSize, text: &str| {
            assert_eq!(measure(json), expected, "{text:.300}");
        };
        let random_values = "SELECT pg_temp.any_json(3) FROM generate_series(1, 200)";
        for_each_value(random_values, check);
        for_each_value(
            r#"SELECT j::jsonb FROM unnest(ARRAY['null', '[]', '{}', '""', '0', '-0.0', '[[]]', '{"": {}}',
                 '"\u0001\u001f\"\\\b\f\n\r\t/\u007f\u0080é😀"', '{"\"": "\\"}', '1e131071', '-1e-16383',
                 '[0.00000000000000000000000000001000, 1e63, 1e64, 1e255, 1e256, 1e-255, 1e-256]']) AS j
               UNION ALL SELECT (repeat('[', n) || repeat(']', n))::jsonb FROM unnest('{1,2,31,32,33,500}'::int[]) AS n
               UNION ALL SELECT jsonb_agg(m) FROM generate_series(1, 200) AS n, generate_series(1, n) AS m GROUP BY n"#,
            check,
        );
    }

    #[pg_test]
    fn values_are_written_as_the_server_writes_them() {
        create_sql_helpers();
        let memory = Memory::for_test();
        let values = "SELECT jsonb_build_array(pg_temp.any_json(2)) FROM generate_series(1, 200)
                      UNION ALL SELECT pg_temp.any_json(0) FROM generate_series(1, 200)";
        for_each_value(values, |json, _, text| {
            let value: serde_json::Value = serde_json::from_str(text).expect("JSON");
            let written = jsonb::copy(memory, &json::serialize(&value));
            assert_eq!(written, json, "{text:.300}");
        });
        for_each_value("SELECT 'null'::jsonb", |json, _, _| {
            assert!(json == Json::null() && jsonb::is_null(json));
        });
        let powers = (0..19).map(|exponent| 10_i64.pow(exponent));
        let near_powers = powers.flat_map(|n| [n - 1, n, n + 1, -n]);
        for number in near_powers.chain([i64::MAX, i64::MIN]) {
            for key in ["amount", "balance", "", "a", "four", "exact123"] {
                let query = format!("SELECT jsonb_build_object('{key}', {number})");
                for_each_value(&query, |json, _, text| {
                    assert_eq!(jsonb::object(memory, key, number), json, "{text}");
                });
            }
        }
    }

    #[pg_test]
    fn trimmed_text_matches_trim_scale() {
        let numbers = "SELECT to_jsonb(n) FROM (
                SELECT sign * (digits || 'e' || exponent)::numeric
                  FROM unnest('{1,-1}'::int[]) AS sign,
                       unnest('{0,1,9,10,101,1000,1234,9999,10000,10001,100000001,12345678901234567890,1.0,1.50,0.05,1000.0001}'::text[]) AS digits,
                       unnest('{0,1,2,3,4,5,60,61,62,63,64,65,66,67,68,69,70,71,72,-1,-2,-3,-4,-5,-60,-61,-62,-63,-64,-65,-66,-67,-68,-69,-70,-71,300,-300,10000,-10000}'::text[]) AS exponent
                UNION ALL SELECT ((random() - 0.5) * 10 ^ (random() * 30))::numeric * ('1e' || floor(random() * 100 - 50))::numeric
                  FROM generate_series(1, 1000)) AS v (n)";
        create_sql_helpers();
        for_each_value(numbers, |json, _, text| {
            let Node::Number(number) = Node::from_json(json) else {
                panic!("not a number: {text:.300}");
            };
            let trimmed = Spi::get_one(&format!("SELECT trim_scale('{text}')::text"));
            assert_eq!(trimmed, Ok(Some(number.trimmed_text())));
        });
    }
}
