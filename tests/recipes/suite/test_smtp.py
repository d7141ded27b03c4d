"""The SMTP callbacks of examples/jobs. A fault hits a job's first delivery, and the job is then delivered again.

Each delivery renders a new Message-ID, so every redelivery also shows that the message is not the attempt's request.
"""

import json
import runpy
import ssl
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
from faults import self_signed
from queues import DIST, EXAMPLE
from smtp_server import COMMANDS, DROP, PASSWORD, STALL, USER, Mailbox, smtp_server
from sqlalchemy import NullPool, create_engine
from sqlalchemy.orm import Session

# Runs a job with an ID and arguments, and returns the attempt's state or the name of the error.
Deliver = Callable[[str, dict[str, str]], str]
Job = Callable[[], str]
MAIL = {"to": "ada@example.com", "text": "Ordered: lamp"}
BEFORE_MESSAGE = ["greeting", "handshake", *COMMANDS]
REJECTIONS = ["421 4.3.2 Shutting down", "451 4.3.0 Try later", "550 5.4.5 Quota used up"]
NOT_SENT = [
    *((step, DROP) for step in BEFORE_MESSAGE),
    *((step, response) for step in (*BEFORE_MESSAGE, "message") for response in REJECTIONS),
    ("MAIL", "550 5.1.1 No such sender"),
]


@contextmanager
def smtplib() -> Iterator[Deliver]:
    attempt_mail = runpy.run_path(str(EXAMPLE / "smtp_mail.py"))["attempt_mail"]
    engine = create_engine("postgresql+psycopg://", poolclass=NullPool)

    def deliver(job_id: str, mail: dict[str, str]) -> str:
        try:
            with Session(engine) as session:
                return attempt_mail(session, job_id, mail).state
        except Exception as error:
            return type(error).__name__

    yield deliver


@contextmanager
def nodemailer() -> Iterator[Deliver]:
    def deliver(job_id: str, mail: dict[str, str]) -> str:
        print(json.dumps([job_id, mail]), file=client.stdin, flush=True)
        return client.stdout.readline().strip()

    command = ["node", Path(__file__).with_name("nodemailer_client.mjs"), DIST]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        yield deliver


@pytest.fixture(scope="module", params=[smtplib, nodemailer])
def deliver(request: pytest.FixtureRequest, databases: Callable, port: int, tls: ssl.SSLContext) -> Iterator[Deliver]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PGDATABASE", databases("extension").name)
        for name, setting in {"HOST": "127.0.0.1", "PORT": str(port), "USER": USER, "PASSWORD": PASSWORD}.items():
            patch.setenv(f"SMTP_{name}", setting)
        with request.param() as deliver:
            yield deliver
    databases("extension").reset()


@pytest.fixture
def job(deliver: Deliver) -> Job:
    return partial(deliver, uuid.uuid4().hex, MAIL)


@pytest.fixture
def mailbox(port: int, tls: ssl.SSLContext) -> Iterator[Mailbox]:
    with smtp_server(mailbox := Mailbox(), port, tls):
        yield mailbox


def deliver_with_fault(job: Job, mailbox: Mailbox, step: str, fault: str) -> str:
    mailbox.faults[step] = fault
    result = job()
    mailbox.faults.clear()
    assert mailbox.failed_steps == {step}
    return result


def check_sent_once(job: Job, mailbox: Mailbox) -> None:
    assert [job(), job()] == ["completed", "completed"]
    [envelope] = mailbox.accepted
    assert envelope.rcpt_tos == [MAIL["to"]]
    assert MAIL["text"].encode() in envelope.content


@pytest.mark.parametrize(("step", "fault"), NOT_SENT)
def test_unsent_email_is_retried(job: Job, mailbox: Mailbox, step: str, fault: str) -> None:
    assert deliver_with_fault(job, mailbox, step, fault) == "NotPerformedError"
    check_sent_once(job, mailbox)


def test_outage_and_untrusted_server_are_retried(job: Job, port: int, tls: ssl.SSLContext, tmp_path: Path) -> None:
    assert job() == "NotPerformedError"
    with smtp_server(mailbox := Mailbox(), port, self_signed(tmp_path / "untrusted.pem")):
        assert job() == "NotPerformedError"
    with smtp_server(mailbox, port, tls):
        check_sent_once(job, mailbox)


@pytest.mark.parametrize("deliver", [smtplib], indirect=True)
def test_non_ascii_password_is_retried(deliver: Deliver, mailbox: Mailbox, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SMTP_PASSWORD", "sécret")
    job_id = uuid.uuid4().hex
    with smtplib() as misconfigured:
        assert misconfigured(job_id, MAIL) == "NotPerformedError"
    check_sent_once(partial(deliver, job_id, MAIL), mailbox)


@pytest.mark.parametrize("fault", [DROP, STALL, "garbled"])
def test_lost_response_to_the_message_is_unknown(job: Job, mailbox: Mailbox, fault: str) -> None:
    deliver_with_fault(job, mailbox, "message", fault)
    assert (job(), len(mailbox.accepted)) == ("OutcomeUnknownError", 1)


@pytest.mark.parametrize("fault", [DROP, REJECTIONS[0]])
def test_quit_cannot_hide_a_success(job: Job, mailbox: Mailbox, fault: str) -> None:
    mailbox.faults["QUIT"] = fault
    check_sent_once(job, mailbox)


@pytest.mark.parametrize("response", ["550 5.1.1 No such user", "550-5.1.1 No such\r\n550 5.1.1 user"])
def test_unknown_mailbox_is_refused(job: Job, mailbox: Mailbox, response: str) -> None:
    assert deliver_with_fault(job, mailbox, "RCPT", response) == "refused"
    assert (job(), mailbox.accepted) == ("refused", [])


OTHERS = "bob@example.com", "nada@example.com", "ada@example.com.test"


@pytest.mark.parametrize("to", ["", " ", *(f"ada@example.com{mark} {other}" for mark in ",;" for other in OTHERS)])
def test_email_needs_one_recipient(deliver: Deliver, mailbox: Mailbox, to: str) -> None:
    assert deliver(uuid.uuid4().hex, MAIL | {"to": to}) in ("ValueError", "Error")
    assert not mailbox.accepted


@pytest.mark.parametrize("form", ["{}", "Ada <{}>"])
def test_stray_character_never_changes_the_address(deliver: Deliver, mailbox: Mailbox, form: str) -> None:
    for mark in [*' \t"()<>[]:;,\\@\N{NO-BREAK SPACE}', "(x)"]:
        for address in f"ada@example.com{mark}.au", f"ada{mark}b@example.com":
            deliver(uuid.uuid4().hex, MAIL | {"to": form.format(address)})
            assert [envelope.rcpt_tos for envelope in mailbox.accepted] in ([], [[address]])
            mailbox.accepted.clear()


@pytest.mark.parametrize("name", ["Ada", "A. Lovelace", '"Lovelace, Ada"', "Adá", "ada@example.com"])
def test_recipient_can_have_a_name(deliver: Deliver, mailbox: Mailbox, name: str) -> None:
    assert deliver(uuid.uuid4().hex, MAIL | {"to": f"{name} <ada@example.com>"}) == "completed"
    assert [envelope.rcpt_tos for envelope in mailbox.accepted] == [["ada@example.com"]]


@pytest.mark.parametrize("to", [" ada@example.com", "ada@example.com ", "\tAda <ada@example.com> \r\n"])
def test_surrounding_spaces_are_ignored(deliver: Deliver, mailbox: Mailbox, to: str) -> None:
    check_sent_once(partial(deliver, uuid.uuid4().hex, MAIL | {"to": to}), mailbox)


def test_smtp_mail_needs_no_sqlalchemy(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in "sqlalchemy", "sqlalchemy.orm":
        monkeypatch.setitem(sys.modules, module, None)
    for name in "HOST", "USER", "PASSWORD":
        monkeypatch.setenv(f"SMTP_{name}", "unused")
    assert "attempt_mail" in runpy.run_path(str(EXAMPLE / "smtp_mail.py"))
