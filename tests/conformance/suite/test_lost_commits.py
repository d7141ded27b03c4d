"""examples/http/payments/lost-commits.md: a point-in-time recovery of the payment example, on a second server."""

import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from pathlib import Path

import psycopg
import pytest
from shop import CANNOT_BE_PAID, Customer, result
from stripe_mock import DECLINED, VISA
from support import EXAMPLES, Example, expire_leases, receive, until

pytestmark = [pytest.mark.only("flask"), pytest.mark.once, pytest.mark.slow, pytest.mark.direct]


class Backup:
    """A base backup of the tests' server. It recovers from that server's WAL, up to the restore point "target"."""

    def __init__(self, stack):
        self.source = Path(os.environ["HARNESS_CLUSTER"], "data")
        owner = self.source.stat()
        self.account = {"user": owner.st_uid, "group": owner.st_gid, "extra_groups": []} if os.geteuid() == 0 else {}
        self.stack, self.folder = stack, Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp")))
        os.chown(self.folder, owner.st_uid, owner.st_gid)
        holder = stack.enter_context(psycopg.connect(autocommit=True))
        holder.execute("SELECT pg_create_physical_replication_slot('keeps_wal', true, true)")
        self.run("pg_basebackup", "--wal-method=none", "--checkpoint=fast", "--no-sync")

    def run(self, program, *arguments):
        command = [Path(os.environ["CLUSTER_BIN"], program), f"--pgdata={self.folder}/data", *arguments]
        subprocess.run(command, cwd="/", check=True, timeout=600, **self.account)

    def recover(self):
        """Returns a connection to the recovered database."""
        with (self.folder / "data/postgresql.conf").open("a") as settings:
            settings.write(f"""
                unix_socket_directories = '{self.folder}'
                restore_command = 'cp {self.source}/pg_wal/%f %p'
                recovery_target_name = 'target'
                recovery_target_action = 'promote'""")
        (self.folder / "data/recovery.signal").touch(0o644)
        self.run("pg_ctl", "start", "--wait", "--timeout=300", f"--log={self.folder}/log")
        self.stack.callback(self.run, "pg_ctl", "stop", "--mode=immediate")
        restored = self.stack.enter_context(psycopg.connect(host=str(self.folder), autocommit=True))
        until(lambda: not restored.execute("SELECT pg_is_in_recovery()").fetchone()[0])
        return restored


def test_point_in_time_recovery(customer, app, database, stripe):
    with ExitStack() as stack:
        backup, other = Backup(stack), Customer(app, database, stripe)
        kept, lost, declined = map(customer.new_orders, (5, 100, 2))
        without_row, with_row, second_card, freed, wrongly_refused = customer.new_orders(5)
        assert customer.pay_all(kept) == {201: 5}
        with stripe.refusing_connections():
            assert customer.pay(freed).status == 503

        # Four requests are running at the restore point.
        with stripe.stalled("after create", 2) as created, stripe.stalled("before confirm") as reserved:
            running = [customer.start_payment(order) for order in (without_row, wrongly_refused)]
            until(lambda: len(created) == 2)
            running.append(customer.start_payment(with_row))
            until(lambda: reserved)
            customer.use(DECLINED)
            running.append(customer.start_payment(second_card))
            until(lambda: len(reserved) == 2)
            database.execute("SELECT pg_create_restore_point('target')")
            restore_point = datetime.now(UTC)

        # The recovery loses everything from here on.
        assert [receive(connection).status for connection in running] == [201, 201, 201, 402]
        assert customer.pay_all(declined) == {402: 2}
        customer.use(VISA)
        assert customer.pay_all([*lost, freed]) + customer.pay_all([second_card], "second-{}") == {201: 102}
        reissued = customer.new_orders(3)
        assert customer.pay_all(reissued) == {201: 3}
        charges = stripe.charges()
        with stripe.stalled("before confirm") as held:
            [unconfirmed] = customer.new_orders()
            frozen = customer.start_payment(unconfirmed)
            until(lambda: held)
            database.execute("SELECT pg_switch_wal()")
            restored = backup.recover()
            variables = stripe.environment | {"PGHOST": str(backup.folder)}
            customer.database = restored
            customer.job_environment |= variables

            # Two of the lost IDs now belong to another customer, and to another amount.
            insert = "INSERT INTO orders (id, customer, item, cents) VALUES (%s, %s, 'desk', %s)"
            restored.execute(insert, [reissued[0], other.name, 500])
            restored.execute(insert, [reissued[1], customer.name, 900])
            # The job has run too early, and has refused a key whose row was lost.
            expire_leases(customer)
            restored.execute(
                """INSERT INTO payments SELECT provider_key, %(scope)s, %(key)s, NULL, NULL, 'freed'
                     FROM idempotency.reconcile_attempt(%(scope)s, 'charge:v1', %(key)s, 'refused', '-', '{}', 402)""",
                {"scope": customer.name, "key": str(wrongly_refused)},
            )

            def run_script(**faults):
                stripe.faults = faults
                script = [sys.executable, "-m", "payments.restore", restore_point.isoformat()]
                environment = os.environ | variables | {"PGUSER": "owner"}
                run = subprocess.run(script, cwd=EXAMPLES, env=environment, stdout=subprocess.PIPE, text=True)
                return run.returncode, {line.split()[0] for line in run.stdout.splitlines()}

            # A request can confirm an intent that is older than the restore point.
            [early] = [intent for intent, order in charges.items() if order == freed]
            stripe.intents[early]["created"] -= 2 * 86400
            unmatched = {intent for intent, order in charges.items() if order in [*reissued, wrongly_refused]}
            assert [run_script(cancel="500 before"), run_script()] == [(1, unmatched), (0, unmatched)]
        assert receive(frozen).status == 402, "the script has canceled the intent"
        assert customer.rows("unmatched") == dict.fromkeys(unmatched)
        assert customer.rows("paid") == {intent: charges[intent] for intent in charges.keys() - unmatched}
        assert (customer.rows("open"), customer.messages()) == ({}, customer.rows("paid"))
        assert customer.recover() == {"recovered": 3}

        # Every client sends its request again.
        stripe.forget_keys()
        customer.app = stack.enter_context(closing(Example("flask", **variables)))
        assert customer.pay_all([*kept, without_row, with_row]) == {201: 7}
        assert customer.pay_all([second_card, wrongly_refused]) == {402: 2}
        assert customer.pay_all([*lost, *declined, *reissued, freed, unconfirmed]) == {410: 107}
        assert customer.pay_all([second_card], "second-{}") == {410: 1}
        assert result(customer.pay(lost[0], "new")) == CANNOT_BE_PAID
        assert stripe.charges() == charges
        customer.use(VISA)
        assert customer.pay_all(declined, "new-{}") == {201: 2}
