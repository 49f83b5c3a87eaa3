"""A proxy that fails on demand."""

import http.server
import threading
from contextlib import suppress


class Proxy(http.server.ThreadingHTTPServer):
    """Serves a broker below /mq. `faults` lists, by the last segment of a path, what happens to its next requests:

    "lose" passes the request on and drops the response, "hold" sends the response only after the client's half-close,
    and (status, headers, body) is a response of the proxy itself.
    """

    request_queue_size = 256

    def __init__(self, broker, faults):
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.broker, self.faults, self.seen, self.peers = broker, faults, [], set()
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

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        verb = self.path.rsplit("/", 1)[1]
        self.server.seen.append(verb)
        self.server.peers.add(self.client_address)
        fault = (self.server.faults.get(verb) or [None]).pop(0)
        status, headers, content = fault if isinstance(fault, tuple) else self.forward(body)
        if fault == "lose":
            self.close_connection = True
            return
        if fault == "hold":
            self.rfile.read()
        self.send_response_only(status)
        for name, value in {**headers, "Content-Length": len(content)}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def forward(self, body):
        response = self.server.broker.send(f"POST {self.path[len('/mq') :]}", body, f"Content-Type: {self.headers['Content-Type']}\r\n")
        return response.status, {}, response.body
