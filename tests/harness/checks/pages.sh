#!/usr/bin/env bash
# The docs tier detects a failing example, output that was not printed, broken links, and a reference that differs from
# the catalog. The quick_start tier detects output that differs from its page.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
TREE=$WORK/tree
mkdir -p "$TREE/docs" "$TREE/src" "$TREE/sql"
pages() { python3 "$ROOT/tests/docs/pages.py" "$TREE" "$@"; }
said() { pages "$@" | paste -sd'|' || true; }

cat >"$TREE/README.md" <<'MD'
# A manual
See [the second](docs/second.md#did-it-commit), [itself](#two--more), `[no](link.md)`.
## Two & more
```sql
SELECT 1 AS one;
```
```text
 one
-----
   1
```
```sql error=22012
SELECT 1/0;
```
## No example
```sh
# not a heading
```
MD
cat >"$TREE/docs/second.md" <<'MD'
## Did it commit?
```python
print(2)
```
MD
check 'chapters that have examples, by their anchors' 'readme/two--more|second/did-it-commit' "$(said chapters)"
check 'links that lead somewhere' '' "$(said links)"
echo '[a](docs/second.md#gone) ![b](no.svg) [c](#gone) [d](https://example.org/#e)' >>"$TREE/README.md"
check 'links that do not' \
    'README.md line 19: no heading has the anchor docs/second.md#gone|README.md line 19: there is no no.svg|README.md line 19: no heading has the anchor #gone' \
    "$(said links)"
seq 401 >"$TREE/docs/reference.md"
check 'a page that is too long' 'docs/reference.md: 401 lines, and 400 are the limit' "$(said links | tr '|' '\n' | tail -n 1)"
rm "$TREE/docs/reference.md"
mkdir -p "$TREE/examples/one"
echo '[a](#gone)' >"$TREE/examples/one/README.md"
check_match "an example's links" 'examples/one/README.md line 1: no heading' "$(said links)"
rm -r "$TREE/examples"

mkdir "$WORK/programs"
pages session second/did-it-commit "$WORK/programs" >"$WORK/session"
check 'a program is called by the session' 'print(2)' "$(cat "$(sed -n "s/.*python3 '\(.*\)'.*/\1/p" "$WORK/session")")"

compared() { said judge readme/two--more; }
check 'all as the page says' '' "$(printf '%s\n' '@@block 4' ' one ' '-----' '   1' '(1 row)' '@@end 4' \
    '@@block 12' 'psql:x.sql:9: ERROR:  22012: division by zero' '@@end 12' | compared)"
check 'other output, and another error' \
    'README.md line 7: this was not printed, or not in this order: 1|README.md line 12: nothing failed with 22012|README.md line 12: failed with 42601' \
    "$(printf '%s\n' '@@block 4' ' one ' '-----' '   2' '@@end 4' '@@block 12' 'psql:x.sql:9: ERROR:  42601: syntax error' '@@end 12' | compared)"
check 'a session that ends early' \
    'README.md line 4: did not get to its end|README.md line 7: this was not printed, or not in this order: one|README.md line 12: nothing failed with 22012|README.md line 12: did not get to its end' \
    "$(echo '@@block 4' | compared)"

cat >"$TREE/docs/results.md" <<'MD'
# Results
```sql results
SELECT 1;  -- 1
SELECT 2;  -- 2 (a remark)
```
MD
returned() { printf '%s\n' '@@block 2' "$@" '@@end 2' | said judge results/results; }
check 'results as the comments show them' '' "$(returned 1 2)"
check 'another result' 'docs/results.md line 2: this was not returned, or not in this order: 2' "$(returned 1 3)"

echo 'Report::new("22023", "no").reason("idempotency_no")' >"$TREE/src/error.rs"
catalog='{"others": ["f_g"], "entries": [
    {"kind": "function", "name": "f_g", "signature": "f_g(a text) → text", "parts": ["a"]},
    {"kind": "view", "name": "v_w", "signature": null, "parts": ["one"]},
    {"kind": "setting", "name": "s.t", "signature": null, "parts": []}]}'
cat >"$TREE/docs/reference.md" <<'MD'
| [`f_g`](deprecated.md#f_g) | Does nothing |
MD
cat >"$TREE/docs/deprecated.md" <<'MD'
### f_g
`f_g(a text)
→ text`
MD
cat >"$TREE/docs/reference-views.md" <<'MD'
### v_w
`one`, `s.t`, `22023`, `idempotency_no`
MD
check 'a reference that is whole' '' "$(said reference <<<"$catalog")"
cat >"$TREE/docs/reference.md" <<'MD'
| [`f_g`](deprecated.md#another) | Does nothing |
MD
check 'an index that does not lead to a function' 'docs/reference.md does not list the function f_g' \
    "$(said reference <<<"$catalog")"
rm "$TREE/docs/deprecated.md"
cat >"$TREE/docs/reference-views.md" <<'MD'
### f_g, old_f
`f_g(a int) → text`
MD
check 'one that is not' \
    'docs/reference.md does not list the function f_g|not as the catalog has it: f_g(a text) → text|no heading names the view v_w|no place for one of the view v_w|no place for the setting s.t|docs/reference-views.md line 1: the extension has no old_f|no place for 22023|no place for idempotency_no' \
    "$(said reference <<<"$catalog")"

# A copy of the script reads the quick start of the stub tree.
mkdir -p "$TREE/tests"
cp -r "$ROOT/tests/docs" "$TREE/tests/"
cat >"$TREE/docs/quick-start.md" <<'MD'
```sh
echo one
```
```text
one
```
```sh
false
echo two
```
MD
quick_start() { python3 -B "$TREE/tests/docs/quick_start.py" "$1"; }
check 'a failing command ends the quick start' '@@block 1|one|@@block 7|status 1' \
    "$({ quick_start own-server | TMPDIR=$WORK bash || echo "status $?"; } | paste -sd'|')"
check 'a quick start with other output, and a block that did not run' \
    'quick-start.md line 7: the block did not run|quick-start.md line 4: not printed, or not in this order: one' \
    "$(printf '%s\n' '@@block 1' two | quick_start check | paste -sd'|' || true)"
