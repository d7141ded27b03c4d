# shellcheck shell=bash
# What is set here is used by the scripts that source this file.
# shellcheck disable=SC2034
# ---- hosted: the edition in plain SQL, held to the regression and isolation files of the extension ----
#
# The files run as they are, so 'CREATE EXTENSION idempotency' has to give them sql/hosted/idempotency.sql: on a
# copy of the server whose extension folder has that file as the install script.
# tests/hosted/differs.txt names each file that answers otherwise, with the reason. Where the difference is small it is
# held, in tests/hosted/differs; the other files are left out. Scripts of tests/hosted come after them.

tier_hosted_files() {
    {
        tier_regress_files | sed 's,^,regress/,'
        tier_isolation_files | sed 's,^,isolation/,'
    } | while read -r name; do
        if [ -e "$ROOT/tests/hosted/differs/$name" ] || ! hosted_differs "$name"; then say "$name"; fi
    done
    in_dir tests/hosted '*.sh'
}
tier_hosted() {
    local own=$PG_CONFIG copy=$SERVERS/hosted/$MAJOR extension kind
    local all=("${FILES[@]}")
    on_exit rm -rf "$copy"
    copy_installation "$copy"
    PG_CONFIG=$INSTALLATION
    extension=$("$PG_CONFIG" --sharedir)/extension
    # Unlinked first: the server that was copied keeps its files.
    rm -f "$extension"/idempotency* "$("$PG_CONFIG" --pkglibdir)/idempotency.so"
    printf "default_version = 'hosted'\nrelocatable = false\nsuperuser = false\n" >"$extension/idempotency.control"
    # Without what is said to psql; then what the files name beside the core.
    sed '/^\\/d' "$ROOT/sql/hosted/idempotency.sql" "$ROOT/tests/hosted/names.sql" >"$extension/idempotency--hosted.sql"
    chmod a+r "$extension"/idempotency*
    for kind in regress isolation; do
        mapfile -t FILES < <(printf '%s\n' "${all[@]}" | sed -n "s,^$kind/,,p")
        if [ ${#FILES[@]} -gt 0 ]; then HOSTED=$kind OUT=$OUT/$kind serve_tier run_regress "$kind"; fi
    done
    # Scripts install the file themselves, on a server that has the extension.
    PG_CONFIG=$own
    mapfile -t FILES < <(printf '%s\n' "${all[@]}" | grep -v /)
    if [ ${#FILES[@]} -gt 0 ]; then serve_tier each_file hosted_script; fi
}
hosted_script() { bash "$ROOT/tests/hosted/$1.sh"; }
hosted_differs() {
    grep -qxE -f <(sed -E '/^(#|$)/d; s/ .*//' "$ROOT/tests/hosted/differs.txt") <<<"$1"
}
# Whether the answer differs from that of the extension as it is known to. With --accept it is known from now on.
known_answer() {
    local name=${HOSTED:-}/$1
    local held=$ROOT/tests/hosted/differs/$name
    if [ -z "${HOSTED:-}" ] || ! hosted_differs "$name"; then return 1; fi
    diff "$INPUT/expected/$1.out" "$OUT/results/$1.out" | grep '^[<>]' >"$OUT/results/$1.difference" || true
    if [ -n "$ACCEPT" ]; then
        mkdir -p "$(dirname "$held")"
        cp "$OUT/results/$1.difference" "$held"
    fi
    diff "$held" "$OUT/results/$1.difference"
}
