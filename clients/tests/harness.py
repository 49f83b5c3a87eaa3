"""Proxies that fail on demand."""

import http.server
import socket
import threading
import time
from contextlib import suppress
from urllib.parse import urlsplit


class Proxy(http.server.ThreadingHTTPServer):
    """Serves a broker below /mq. `faults` lists, by the last segment of a path, what happens to its next requests:

    "lose" passes the request on and drops the response, "hold" sends the response only after the client's half-close,
    a number delays it by so many seconds, and (status, headers, body) is a response of the proxy itself.
    `without_receipt` is what happens to each publish that shows none.
    """

    request_queue_size = 256

    def __init__(self, broker, faults):
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.broker, self.faults, self.seen, self.peers = broker, faults, [], set()
        self.posted = []
        self.rewrite, self.without_receipt, self.receipts = str, None, []
        self.passed = ["Content-Type", "Intended-Path", "Job-Receipt", "Job-Queue", "Job-Serves-Queue"]
        self.url = f"http://127.0.0.1:{self.server_port}/mq/"
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()


class ProxyHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        # Tests end by killing their clients.
        with suppress(ConnectionError):
            super().handle()

    def answer(self):
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        verb = self.path.rsplit("/", 1)[1]
        if verb != "healthz":
            self.server.seen.append(verb)
        if self.command == "POST":
            self.server.posted.append(verb)
        self.server.peers.add(self.client_address)
        fault = (self.server.faults.get(verb) or [None]).pop(0)
        if verb == "messages":
            self.server.receipts.append(receipt := self.headers["Job-Receipt"])
            fault = fault or (None if receipt else self.server.without_receipt)
        status, headers, content = fault if isinstance(fault, tuple) else self.forward(body)
        if fault == "lose":
            self.close_connection = True
            return
        if fault == "hold":
            self.rfile.read()
        if isinstance(fault, float):
            time.sleep(fault)
        self.send_response_only(status)
        for name, value in {**headers, "Content-Length": len(content)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_POST = do_PUT = do_PATCH = answer

    def forward(self, body):
        line = f"{self.command} {self.server.rewrite(self.path[len('/mq') :])}"
        headers = "".join(f"{name}: {self.headers[name]}\r\n" for name in self.server.passed if name in self.headers)
        response = self.server.broker.send(line, body, headers)
        return response.status, {}, response.body


class Relay:
    """Passes bytes on, as a TCP load balancer does. `forget` makes the open connections silent, without closing them."""

    def __init__(self, broker):
        self._door, self._target = socket.create_server(("127.0.0.1", 0), backlog=256), urlsplit(broker.url)
        self.url = f"http://127.0.0.1:{self._door.getsockname()[1]}"
        self.opened, self.closed, self.requests, self.responses, self._forgotten = [], [], [], [], set()
        threading.Thread(target=self._accept, daemon=True).start()

    def forget(self):
        self._forgotten.update(self.opened)

    def close(self):
        for end in [self._door, *(end for pair in self.opened for end in pair)]:
            with suppress(OSError), end:
                end.shutdown(socket.SHUT_RDWR)

    def _accept(self):
        with suppress(OSError):
            while True:
                pair = self._door.accept()[0], socket.create_connection((self._target.hostname, self._target.port))
                self.opened.append(pair)
                for source, sink, record in ((*pair, self.requests), (*pair[::-1], self.responses)):
                    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._pass, args=(pair, source, sink, record), daemon=True).start()

    def _pass(self, pair, source, sink, record):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                if pair not in self._forgotten:
                    record.append(data)
                    sink.sendall(data)
        self.closed.append(source)
        with suppress(OSError):
            if pair not in self._forgotten:
                sink.shutdown(socket.SHUT_WR)
