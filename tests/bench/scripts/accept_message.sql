SELECT accept_message('bench', :key, '{"order": 1, "grams": 250}') AS is_new
