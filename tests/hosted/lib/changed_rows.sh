# shellcheck shell=bash
# changed_rows.sh EXPECTED ACTUAL: prints the lines in which two outputs of psql differ.

# Removes the padding of tables, so that a different value changes only its own row, and error contexts, which name
# PL/pgSQL functions in the SQL edition.
unaligned() {
    sed -E -e '/^[-+]+$/d; s/ *\| */|/g; s/^ +//; s/ +$//' \
        -e '/^\|{6}[^|]+$/d; s/\|(SQL statement|PL\/pgSQL function) .*//' "$1"
}
diff <(unaligned "$1") <(unaligned "$2") | grep '^[<>]' || true
