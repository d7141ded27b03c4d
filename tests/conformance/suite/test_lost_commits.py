"""examples/http/payments/lost-commits.md: a point-in-time recovery of the payment example, on a second server.

The database loses commits, but the cards stay charged. payments/restore.py must record or report every charge, and no
retry may charge a card again. A retry gets 410 if the script has blocked its key because the attempt was lost.
"""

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
from support import PYTHON_EXAMPLES, Example, expire_leases, receive, until

pytestmark = [pytest.mark.only("flask"), pytest.mark.once, pytest.mark.slow, pytest.mark.direct]
PAGE_SIZE = 100  # restore.py lists this many intents per request to Stripe.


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


def test_restore_accounts_for_every_charge_and_retries_charge_nothing(customer, app, database, stripe):
    """Each variable below holds one or more order IDs. A payment's key is its order's ID, unless another is given.

    Orders           At the restore point           Afterward, in the lost commits
    kept             paid                           -
    lost             no request yet                 paid
    declined         no request yet                 declined
    released         key released after a 503       paid by a retry
    without_row      running, no row in payments    paid
    wrongly_refused  running, no row in payments    paid (but refused in the restored database)
    with_row         running, 'open' row            paid
    second_card      running, 'open' row            declined, then paid with a second key
    reissued         order does not exist           paid
    unconfirmed      order does not exist           running, with an unconfirmed intent
    """
    with ExitStack() as stack:
        backup, other = Backup(stack), Customer(app, database, stripe)
        kept = customer.new_orders(5)
        lost = customer.new_orders(PAGE_SIZE)  # With the other intents, the script must read a second page.
        declined = customer.new_orders(2)
        without_row, with_row, second_card, released, wrongly_refused = customer.new_orders(5)
        assert customer.pay_all(kept) == {201: len(kept)}
        with stripe.refusing_connections():
            assert customer.pay(released).status == 503

        # Four requests are running at the restore point, each with a committed attempt. The handler creates an intent,
        # commits an 'open' row in payments, and confirms the intent. So only the two in `reserved` have a row.
        with stripe.stalled("after create", limit=2) as created, stripe.stalled("before confirm") as reserved:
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
        assert customer.pay_all(lost) == {201: len(lost)}
        assert customer.pay(released).status == 201
        assert customer.pay(second_card, "second-key").status == 201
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

            # One lost ID now belongs to another customer's order, and one to another amount. The third has no order.
            insert = "INSERT INTO orders (id, customer, item, cents) VALUES (%s, %s, 'desk', %s)"
            restored.execute(insert, [reissued[0], other.name, 500])
            restored.execute(insert, [reissued[1], customer.name, 900])
            # Simulate a recovery job that runs before the script. It finds no row for wrongly_refused, so it stores
            # 402 (not charged) and a 'freed' row, which has no intent and reserves no order.
            expire_leases(customer)
            restored.execute(
                """INSERT INTO payments (provider_key, customer, request_key, order_id, intent, state)
                   SELECT provider_key, %(scope)s, %(key)s, NULL, NULL, 'freed'
                     FROM idempotency.reconcile_attempt(%(scope)s, 'charge:v1', %(key)s, 'refused', '-', '{}', 402)""",
                {"scope": customer.name, "key": str(wrongly_refused)},
            )

            def run_script(**faults):
                """Returns the exit status of restore.py, and the intents that it reports as paying for no order."""
                stripe.faults = faults
                script = [sys.executable, "-m", "payments.restore", restore_point.isoformat()]
                environment = os.environ | variables | {"PGUSER": "owner"}
                run = subprocess.run(script, cwd=PYTHON_EXAMPLES, env=environment, stdout=subprocess.PIPE, text=True)
                return run.returncode, {line.split()[0] for line in run.stdout.splitlines()}

            # A request can confirm an intent that is older than the restore point.
            [early] = [intent for intent, order in charges.items() if order == released]
            stripe.intents[early]["created"] -= 2 * 86400
            unmatched = {intent for intent, order in charges.items() if order in [*reissued, wrongly_refused]}
            # While Stripe fails to cancel the intent of `unconfirmed`, exit status 1 asks for another run.
            assert run_script(cancel="500 before") == (1, unmatched)
            assert run_script() == (0, unmatched)
        assert receive(frozen).status == 402, "the script has canceled the intent"
        assert customer.rows("unmatched") == dict.fromkeys(unmatched)
        assert customer.rows("paid") == {intent: charges[intent] for intent in charges.keys() - unmatched}
        assert customer.rows("open") == {}
        assert customer.messages() == customer.rows("paid")
        unsettled = [without_row, with_row, second_card]  # Running at the restore point, and not yet reconciled.
        assert customer.recover() == {"recovered": len(unsettled)}

        # Every client sends its request again.
        stripe.forget_keys()
        customer.app = stack.enter_context(closing(Example("flask", **variables)))
        # The attempts that survived replay their stored responses.
        assert customer.pay_all(kept) == {201: len(kept)}
        assert customer.pay(without_row).status == 201
        assert customer.pay(with_row).status == 201
        assert customer.pay(second_card).status == 402
        assert customer.pay(wrongly_refused).status == 402
        # The keys of the lost attempts are blocked, whether or not the card was charged.
        assert customer.pay_all(lost) == {410: len(lost)}
        assert customer.pay_all(declined) == {410: len(declined)}
        assert customer.pay_all(reissued) == {410: len(reissued)}
        assert customer.pay(released).status == 410
        assert customer.pay(unconfirmed).status == 410
        assert customer.pay(second_card, "second-key").status == 410

        # A new key pays only an unpaid order.
        assert result(customer.pay(lost[0], "new")) == CANNOT_BE_PAID
        assert stripe.charges() == charges
        customer.use(VISA)
        assert customer.pay_all(declined, "new-{}") == {201: 2}
