"""Requests whose body is sent piece by piece and can be cut, over HTTP/1.1 and HTTP/2."""

import http.client
import socket
import struct

from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import ResponseReceived, StreamEnded, StreamReset


class Http1:
    """`length` is the Content-Length. Without one, the body is chunked."""

    ENDINGS: tuple[str, ...] = ("close", "reset")

    def __init__(self, port: int, path: str, headers: dict[str, str], length: int | None) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=120)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.is_chunked = length is None
        self.begin(path, headers if self.is_chunked else headers | {"content-length": str(length)})

    def begin(self, path: str, headers: dict[str, str]) -> None:
        lines = [f"POST {path} HTTP/1.1", "host: localhost", *(f"{name}: {value}" for name, value in headers.items())]
        lines += ["transfer-encoding: chunked"] * self.is_chunked
        self.socket.sendall("\r\n".join([*lines, "", ""]).encode())

    def send(self, data: bytes, missing: int = 0) -> None:
        """Sends one chunk, which lacks its last `missing` bytes."""
        if self.is_chunked and data:
            data = b"%x\r\n%b%b" % (len(data) + missing, data, b"" if missing else b"\r\n")
        self.socket.sendall(data)

    def finish(self) -> int:
        """Ends the body, and returns the status once the whole response has arrived."""
        if self.is_chunked:
            self.socket.sendall(b"0\r\n\r\n")
        with http.client.HTTPResponse(self.socket) as response:
            response.begin()
            response.read()
            return response.status

    def cut(self, ending: str) -> None:
        if ending == "reset":
            self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.close()
        else:
            # With unread data, close() would reset the connection.
            self.socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        self.socket.close()


class Http2(Http1):
    """Without TLS. The body must fit into one frame."""

    # The last two end only the stream, with that error code.
    ENDINGS = (*Http1.ENDINGS, "CANCEL", "NO_ERROR")

    def begin(self, path: str, headers: dict[str, str]) -> None:
        self.protocol = H2Connection()
        self.protocol.initiate_connection()
        target = {":method": "POST", ":scheme": "http", ":authority": "localhost", ":path": path}
        self.protocol.send_headers(1, list((target | headers).items()))
        self.flush()

    def flush(self) -> None:
        self.socket.sendall(self.protocol.data_to_send())

    def send(self, data: bytes, missing: int = 0) -> None:
        if data:
            self.protocol.send_data(1, data)
            self.flush()

    def finish(self) -> int:
        self.protocol.end_stream(1)
        self.flush()
        status = 0
        while data := self.socket.recv(65536):
            for event in self.protocol.receive_data(data):
                if isinstance(event, ResponseReceived):
                    status = int(dict(event.headers)[b":status"])
                elif isinstance(event, StreamEnded | StreamReset):
                    return status
        raise ConnectionError("the server has closed the connection")

    def cut(self, ending: str) -> None:
        if ending in Http1.ENDINGS:
            super().cut(ending)
        else:
            self.protocol.reset_stream(1, ErrorCodes[ending])
            self.flush()
