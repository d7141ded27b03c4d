#!/usr/bin/env bash
# The docs tier detects a failing example, output that was not printed, broken links, and a reference that differs from
# the catalog. The quick_start tier detects output that differs from its page.
. tests/harness/checks/helpers.sh
# WORK is a stub project. The script prints one line per problem, and fails if there is any.
cd "$WORK" || exit
mkdir docs src sql tests programs
pages() { python3 "$ROOT/tests/docs/pages.py" "$WORK" "$@"; }

cat >README.md <<'MD'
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
cat >docs/second.md <<'MD'
## Did it commit?
```python
print(2)
```
MD
check 'only chapters with examples are listed' 'readme/two--more second/did-it-commit' "$(pages chapters | xargs)"
check 'valid links pass' '' "$(pages links)"

echo '[a](docs/second.md#gone) ![b](no.svg) [c](#gone) [d](https://example.org/#e)' >>README.md
check 'broken links are reported' \
'README.md line 19: no heading has the anchor docs/second.md#gone
README.md line 19: there is no no.svg
README.md line 19: no heading has the anchor #gone' "$(fails pages links)"

seq 401 >docs/reference.md
check 'a long page is reported' 'docs/reference.md: 401 lines, and 400 are the limit' "$(fails pages links | tail -n 1)"
rm docs/reference.md

echo '[a](#gone)' | save examples/one/README.md
check_match "an example's broken link is reported" 'examples/one/README.md line 1: no heading' "$(fails pages links)"
rm -r examples

# A chapter becomes a psql script, which calls python3 with a file for each Python block.
pages session second/did-it-commit "$WORK/programs" >session.sql
program=$(sed -n "s/.*python3 '\(.*\)'.*/\1/p" session.sql)
check 'the psql script runs the Python block' 'print(2)' "$(cat "$program")"

# 'judge' compares psql's output with the page. In that output, '@@block N' and '@@end N' enclose the output of the
# block that starts on line N. The README's SQL blocks start on lines 4 and 12, and its text block on line 7.
block() { lines "@@block $1" "${@:2}" "@@end $1"; }
block 4 ' one ' '-----' '   1' '(1 row)' >output
block 12 'psql:x.sql:9: ERROR:  22012: division by zero' >>output
check 'the documented output and error pass' '' "$(pages judge readme/two--more <output)"

block 4 ' one ' '-----' '   2' >output
block 12 'psql:x.sql:9: ERROR:  42601: syntax error' >>output
check 'wrong output and a wrong error are reported' \
'README.md line 7: this was not printed, or not in this order: 1
README.md line 12: nothing failed with 22012
README.md line 12: failed with 42601' "$(fails pages judge readme/two--more <output)"

check 'a session that ends early is reported' \
'README.md line 4: did not get to its end
README.md line 7: this was not printed, or not in this order: one
README.md line 12: nothing failed with 22012
README.md line 12: did not get to its end' "$(fails pages judge readme/two--more <<<'@@block 4')"

# In a block marked 'results', each comment gives its statement's result.
cat >docs/results.md <<'MD'
# Results
```sql results
SELECT 1;  -- 1
SELECT 2;  -- 2 (a remark)
```
MD
judge_results() { block 2 "$@" | pages judge results/results; }
check 'the documented results pass' '' "$(judge_results 1 2)"
check 'a wrong result is reported' 'docs/results.md line 2: this was not returned, or not in this order: 2' \
    "$(fails judge_results 1 3)"

# The reference must cover the errors in the source, and the function, view and setting in the catalog.
echo 'Report::new("22023", "no").reason("idempotency_no")' >src/error.rs
catalog='{"others": ["f_g"], "entries": [
    {"kind": "function", "name": "f_g", "signature": "f_g(a text) → text", "parts": ["a"]},
    {"kind": "view", "name": "v_w", "signature": null, "parts": ["one"]},
    {"kind": "setting", "name": "s.t", "signature": null, "parts": []}]}'
cat >docs/reference.md <<'MD'
| [`f_g`](reference-calls.md#f_g) | Does nothing |
MD
cat >docs/reference-calls.md <<'MD'
### f_g
`f_g(a text)
→ text`
MD
cat >docs/reference-views.md <<'MD'
### v_w
`one`, `s.t`, `22023`, `idempotency_no`
MD
check 'a complete reference passes' '' "$(pages reference <<<"$catalog")"

cat >docs/reference.md <<'MD'
| [`f_g`](reference-calls.md#another) | Does nothing |
MD
check 'a wrong link in the index is reported' 'docs/reference.md does not list the function f_g' \
    "$(fails pages reference <<<"$catalog")"

# The reference now has a wrong signature and a removed function, and lacks everything else.
rm docs/reference-calls.md
cat >docs/reference-views.md <<'MD'
### f_g, old_f
`f_g(a int) → text`
MD
check 'each difference from the catalog is reported' \
'docs/reference.md does not list the function f_g
not as the catalog has it: f_g(a text) → text
no heading names the view v_w
no place for one of the view v_w
no place for the setting s.t
docs/reference-views.md line 1: the extension has no old_f
no place for 22023
no place for idempotency_no' "$(fails pages reference <<<"$catalog")"

# A copy of the script reads the quick start of the stub tree.
cp -r "$ROOT/tests/docs" tests/
cat >docs/quick-start.md <<'MD'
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
quick_start() { python3 -B tests/docs/quick_start.py "$1"; }
quick_start own-server >commands.sh
check 'a failing command ends the quick start' "$(lines '@@block 1' one '@@block 7' 'status 1')" \
    "$(TMPDIR=$WORK bash <commands.sh || echo "status $?")"
check 'a skipped block and wrong output are reported' \
'quick-start.md line 7: the block did not run
quick-start.md line 4: not printed, or not in this order: one' "$(lines '@@block 1' two | fails quick_start check)"
