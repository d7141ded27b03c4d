"""The faults that the tests inject."""

import os
import socket
import ssl
import struct
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg
from manual import ROOT
from psycopg.rows import namedtuple_row

PATIENCE = 240


def connect():
    return psycopg.connect(autocommit=True, row_factory=namedtuple_row)


def value(database, query, *arguments):
    return database.execute(query, arguments or None).fetchone()[0]


def count(database, table):
    return value(database, f"SELECT count(*) FROM {table}")


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.01)
    return result


def waiting(database):
    """Returns the number of sessions that wait for a lock."""
    return count(database, "pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")


def overlap(database, first, second, end="COMMIT"):
    """Ends the transaction of `first` once `second` has finished or waits for it. Returns the future of `second`."""
    with connect() as other, ThreadPoolExecutor() as threads, connect() as one:
        one.execute("BEGIN")
        first(one)
        future = threads.submit(second, other)
        until(lambda: future.done() or waiting(database))
        one.execute(end)
    return future


@contextmanager
def trigger(database, table, action, at_commit=False):
    """Runs a PL/pgSQL statement for each row that is written to `table`."""
    database.execute(f"""
        CREATE SEQUENCE IF NOT EXISTS writes;
        CREATE FUNCTION fault() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = public, pg_temp
            AS $$ BEGIN {action}; RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER fault AFTER INSERT OR UPDATE ON {table} {"INITIALLY DEFERRED" * at_commit}
            FOR EACH ROW EXECUTE FUNCTION fault()""")
    yield
    database.execute("DROP FUNCTION fault CASCADE")


def failing(database, table):
    return trigger(database, table, "RAISE disk_full")


def failing_once(database, table, error="serialization_failure"):
    return trigger(database, table, f"IF nextval('writes') = 1 THEN RAISE {error}; END IF")


@contextmanager
def paused(database, table, at_commit=False, when="true"):
    """Makes writes to `table` wait if `when` holds, until the yielded function is called or the block ends."""

    def resume():
        database.execute("SELECT pg_advisory_unlock_all()")

    with trigger(database, table, f"PERFORM pg_advisory_xact_lock_shared(1) WHERE {when}", at_commit):
        database.execute("SELECT pg_advisory_lock(1)")
        try:
            yield resume
        finally:
            resume()


def expire_leases(database):
    database.execute("UPDATE idempotency.idempotency_record SET lease_until = now() WHERE lease_until > now()")


@contextmanager
def stopped_server() -> Iterator[None]:
    """Stops the PostgreSQL server that the harness has started for these tests, and starts it after the block."""
    assert "HARNESS_CLUSTER" in os.environ, "this test restarts its server; run it with make test TIER=recipes"
    subprocess.run(["bash", "-c", ". tests/harness/scenario.sh; cluster_ctl stop -m fast -w"], cwd=ROOT, check=True)
    try:
        yield
    finally:
        subprocess.run(["bash", "tests/harness/restart.sh", "fast"], cwd=ROOT, check=True)


@contextmanager
def standby() -> Iterator[str]:
    """Runs a streaming standby of that server during the block, and yields its host."""
    script = """set -e; . tests/harness/scenario.sh; . tests/harness/standby.sh
                create_standby; standby_ctl start; echo "$STANDBY"; cat"""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["bash", "-c", script], cwd=ROOT, text=True, **pipes) as process, connect() as primary:
        assert (host := process.stdout.readline().strip()).startswith("/"), host
        until(lambda: count(primary, "pg_stat_replication WHERE state = 'streaming'"))
        primary.close()
        yield host


@contextmanager
def lost_commit_reply():
    """Sends new connections through a proxy, which closes one of them in place of the first reply to COMMIT."""
    host, port, lost = os.environ["PGHOST"], os.environ["PGPORT"], []

    def relay(source, target):
        with suppress(OSError):
            while data := source.recv(65536):
                if b"C\0\0\0\x0bCOMMIT\0" in data and not lost:
                    lost.append(True)
                    break
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def accept():
        with suppress(OSError):
            while True:
                near, far = listener.accept()[0], socket.socket(socket.AF_UNIX)
                far.connect(f"{host}/.s.PGSQL.{port}")
                for ends in (near, far), (far, near):
                    threading.Thread(target=relay, args=ends, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        os.environ.update(PGHOST="127.0.0.1", PGPORT=str(listener.getsockname()[1]))
        try:
            yield
        finally:
            os.environ.update(PGHOST=host, PGPORT=port)
            listener.shutdown(socket.SHUT_RDWR)
    assert lost, "nothing was committed"


def self_signed(certificate: Path) -> ssl.SSLContext:
    """Writes a certificate for 127.0.0.1 and mail.test, and returns the context of a server that presents it."""
    key = certificate.with_suffix(".key")
    command = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=mail.test".split()
    command += ["-addext", "subjectAltName=IP:127.0.0.1,DNS:mail.test", "-keyout", key, "-out", certificate]
    subprocess.run(command, check=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    return context


def reset(connection: socket.socket) -> None:
    """Closes a connection so that its peer gets ECONNRESET."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    os.close(connection.detach())


@contextmanager
def failing_handshakes(port: int, close: Callable[[socket.socket], None]) -> Iterator[None]:
    """Closes each connection to a loopback port after the client's first TLS message."""

    def accept() -> None:
        with suppress(OSError):
            while True:
                connection = listener.accept()[0]
                connection.recv(65536)
                close(connection)

    with socket.create_server(("127.0.0.1", port)) as listener, ThreadPoolExecutor() as threads:
        threads.submit(accept)
        try:
            yield
        finally:
            listener.shutdown(socket.SHUT_RDWR)


@contextmanager
def http_server(respond, port=0, tls=None):
    """Yields a loopback server's URL. `respond(request, body)` returns (status, headers, text), or None to hang up."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            if response := respond(self, self.rfile.read(int(self.headers.get("Content-Length", 0)))):
                status, headers, text = response
                with suppress(OSError):
                    self.send_response(status)
                    for header in {"Content-Length": len(text.encode()), **headers}.items():
                        self.send_header(*header)
                    self.end_headers()
                    self.wfile.write(text.encode())

        do_GET = do_PUT = do_PATCH = do_DELETE = do_POST

        def log_message(self, *arguments):
            pass

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            yield f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
