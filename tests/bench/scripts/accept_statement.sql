INSERT INTO by_hand.message VALUES ('bench', :key, '{"order": 1, "grams": 250}') ON CONFLICT DO NOTHING
