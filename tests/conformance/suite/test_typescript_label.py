"""examples/http/typescript/label.ts, which calls attempt()."""

import os
import subprocess
import uuid

import pytest
from support import HERE

pytestmark = [pytest.mark.only("express"), pytest.mark.once, pytest.mark.direct, pytest.mark.slow]


@pytest.mark.parametrize(("address", "labels"), [("home", 1), ("recovered", 1), ("nowhere", 0)])
def test_label_is_bought_once(database, stripe, address, labels):
    command, environment = ["node", HERE / "suite/label.js", uuid.uuid4().hex, address], os.environ | stripe.environment
    printed = {subprocess.check_output(command, env=environment, text=True, timeout=120) for _ in range(2)}
    [label] = stripe.intents
    assert printed == {f"{label}\n" if labels else "null\n"} and stripe.calls == {"create": 1}
    assert database.execute("SELECT count(*) FROM labels WHERE label = %s", [label]).fetchone() == (labels,)
