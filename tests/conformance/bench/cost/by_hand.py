"""What the hand-written Python code shares."""

import hashlib
import json
import re
from pathlib import Path


def statements(placeholder):
    """Returns the statements by name. `placeholder` replaces each parameter, whose number is its group 1."""
    texts = json.loads(Path(__file__).with_name("statements.json").read_text())
    return {name: re.sub(r"\$(\d)(?:::text)?", placeholder, text) for name, text in texts.items()}


def fingerprint(method, path, body):
    return json.dumps({"method": method, "path": path, "body": hashlib.sha256(body).hexdigest()})
