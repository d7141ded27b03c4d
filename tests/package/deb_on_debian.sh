#!/usr/bin/env bash
# Installs the Debian package on a minimal Debian system that has this PostgreSQL version. apt must install the server
# as a dependency, a debit and its retry must work, and an open session must survive reinstalling the package.
. tests/package/helpers.sh
. scripts/lib/debian.sh
declare -A SUITE=([15]=bookworm [17]=trixie)
suite=${SUITE[$MAJOR]:-}
[ -n "$suite" ] || skip "no release of Debian has PostgreSQL $MAJOR"
can_enter_trees || skip 'a bare Debian needs root, and permission to mount file systems'

run_make deb
tree=$BARE/package-$suite
debian_tree "$suite" "$tree"
on_exit rm -rf --one-file-system "$tree"
cp "$(package_file)" "$tree/root/"
# The cluster that the server package creates must listen only on its socket, because it shares the host's network.
cat >"$tree/root/try" <<EOF
set -e
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
apt-get update -q
apt-get install -y -q --no-install-recommends /root/postgresql-$MAJOR-idempotency_*.deb
pg_ctlcluster $MAJOR main start -o '-c listen_addresses='
psql() { runuser -u postgres -- psql -X -q -A -t -v ON_ERROR_STOP=1 "\$@"; }
psql -c 'CREATE EXTENSION idempotency' -c "$DEBIT_AND_RETRY" >/root/answer
coproc SESSION { psql; }
echo "SELECT debit_once(1, 'before', 100);" >&\${SESSION[1]}
read -r -t 60 -u \${SESSION[0]} before
dpkg --install /root/postgresql-$MAJOR-idempotency_*.deb
echo "SELECT debit_once(1, 'after', 100);" >&\${SESSION[1]}
read -r -t 60 -u \${SESSION[0]} after
echo "\$before \$after" >/root/session
apt-get remove -y -q postgresql-$MAJOR-idempotency
psql -c "SELECT count(*) FROM pg_available_extensions WHERE name = 'idempotency'" >/root/removed
pg_ctlcluster $MAJOR main stop -m immediate
EOF
inside "$tree" root 'bash /root/try'
check "the package works on $suite" "$DEBITED_ONCE" "$(cat "$tree/root/answer")"
check 'an open session debits before and after a reinstallation' '{"balance": 800} {"balance": 700}' "$(cat "$tree/root/session")"
check 'removing the package makes the extension unavailable' 0 "$(cat "$tree/root/removed")"
