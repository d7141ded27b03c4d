"""Runs the shell commands of docs/http.md."""

import os
import re
import subprocess

from support import HERE


def run_block(heading, **variables):
    """Runs the first shell block after the heading that starts with these words, and returns its output."""
    text = (HERE.parents[1] / "docs/http.md").read_text().partition(f"# {heading}")[2]
    command = ["sh", "-ec", re.search(r"(?ms)^```sh\n(.*?)^```$", text)[1]]
    return subprocess.check_output(command, env=os.environ | variables, text=True, timeout=600)


def send_twice(url, customer):
    """Returns each response's status, and whether it is a replay."""
    responses = run_block("Test your routes", URL=url, TOKEN=customer).lower().split("http/1.1 ")[1:]
    return [(int(response[:3]), "idempotent-replayed: true" in response) for response in responses]
