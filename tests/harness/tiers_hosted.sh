# shellcheck shell=bash
# The variables set here are used by the scripts that source this file.
# shellcheck disable=SC2034
# ---- hosted: the SQL edition, tested with the extension's regression and isolation files ----
#
# The files run unchanged, on a copy of the server where CREATE EXTENSION installs sql/hosted/idempotency.sql.
# tests/hosted/differs.txt lists the files with different output. The edition's own tests are the scripts of tests/hosted.

tier_hosted_files() {
    {
        tier_regress_files | sed 's,^,regress/,'
        tier_isolation_files | sed 's,^,isolation/,'
    } | grep -vxE -f <(hosted_patterns skip)
    in_dir tests/hosted '*.sh'
}
tier_hosted() {
    local own=$PG_CONFIG copy=$SERVERS/hosted/$MAJOR extension kind bounded
    local all=("${FILES[@]}")
    # The output of this edition must never become the extension's expected output.
    local accept_difference=$ACCEPT ACCEPT=""
    on_exit rm -rf "$copy"
    copy_installation "$copy"
    PG_CONFIG=$INSTALLATION
    extension=$("$PG_CONFIG" --sharedir)/extension
    # Unlink first, so that the original server keeps its files.
    rm -f "$extension"/idempotency* "$("$PG_CONFIG" --pkglibdir)"/idempotency.*
    # Relocatable, so that the server does not replace @extschema@ itself.
    printf "default_version = 'hosted'\nrelocatable = true\n" >"$extension/idempotency.control"
    bounded=$(grep -rlE "wait_timeout|'0'" "$ROOT/tests/isolation/specs" | sed 's,.*/,,; s,\.spec$,,' | paste -sd '|' -)
    sed -e "s/BOUNDED_SPECS/$bounded/" -e "/^-- INSTALL$/r $ROOT/sql/hosted/idempotency.sql" \
        "$ROOT/tests/hosted/as_extension.sql" >"$extension/idempotency--hosted.sql"
    chmod a+r "$extension"/idempotency*
    for kind in regress isolation; do
        mapfile -t FILES < <(printf '%s\n' "${all[@]}" | sed -n "s,^$kind/,,p")
        if [ ${#FILES[@]} -gt 0 ]; then HOSTED=$kind OUT=$OUT/$kind serve_tier run_regress "$kind"; fi
    done
    # The scripts install the file themselves, on a server that also has the extension.
    PG_CONFIG=$own
    mapfile -t FILES < <(printf '%s\n' "${all[@]}" | grep -v /)
    if [ ${#FILES[@]} -gt 0 ]; then serve_tier each_file hosted_script; fi
}
hosted_script() { bash "$ROOT/tests/hosted/$1.sh"; }
# hosted_patterns skip|diff
hosted_patterns() { awk -v kind="$1" '$1 == kind { print $2 }' "$ROOT/tests/hosted/differs.txt"; }
# Whether the output differs from the extension's exactly as recorded. --accept records the difference.
known_difference() {
    local name=${HOSTED:-}/$1
    local recorded=$ROOT/tests/hosted/differs/$name
    if [ -z "${HOSTED:-}" ] || ! grep -qxE -f <(hosted_patterns diff) <<<"$name"; then return 1; fi
    diff <(unaligned "$INPUT/expected/$1.out") <(unaligned "$OUT/results/$1.out") | grep '^[<>]' >"$OUT/results/$1.difference" || true
    if [ -n "$accept_difference" ]; then
        mkdir -p "$(dirname "$recorded")"
        cp "$OUT/results/$1.difference" "$recorded"
    fi
    diff "$recorded" "$OUT/results/$1.difference"
}
# Removes the padding of tables, so that one different value changes only its own row, and error contexts,
# which name PL/pgSQL functions here.
unaligned() { sed -E '/^[-+]+$/d; s/ *\| */|/g; s/^ +//; s/ +$//; /^\|{6}[^|]+$/d; s/\|(SQL statement|PL\/pgSQL function) .*//' "$1"; }

# ---- migrations: the SQL edition's file in migration tools, on the first version of a run ----

tier_migrations_files() { if [ "$MAJOR" = "${VERSIONS[0]}" ]; then printf '%s\n' alembic django knex node-pg-migrate pglite; fi; }
tier_migrations() { serve_tier each_file migration_tool; }
migration_tool() { CLIENTS_INSTALL=1 "$ROOT/tests/hosted/migrations/run" "$1"; }
