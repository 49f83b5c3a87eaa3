"""What the tests run: a broker, a proxy that fails on demand, and client programs."""

import http.client
import http.server
import json
import os
import queue
import ssl
import subprocess
import tempfile
import threading
import time
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import urlsplit

# Only a failing test waits this long.
DEADLINE_SECONDS = 30
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("PLIMSOLL_")}


def until(condition):
    end = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        assert time.monotonic() < end, "the condition never came true"
        time.sleep(0.01)


class Program:
    def __init__(self, command, environment=None):
        self._log = tempfile.NamedTemporaryFile()
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._log, env=ENVIRONMENT | (environment or {})
        )
        self._lines = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        with self.process.stdout as lines:
            for line in lines:
                self._lines.put(line.decode())
        self._lines.put(None)

    def line(self):
        with suppress(queue.Empty):
            if line := self._lines.get(timeout=DEADLINE_SECONDS):
                return line
        raise AssertionError(f"the program printed nothing more; its log ends with:\n{self.log()[-2000:]}")

    def event(self):
        return json.loads(self.line())

    def log(self):
        return Path(self._log.name).read_text(errors="replace")

    def release(self):
        """Lets all handlers go on that hold a message."""
        self.process.stdin.close()

    def exit_code(self):
        return self.process.wait(DEADLINE_SECONDS)

    def close(self):
        self.process.kill()
        self.process.wait()
        self.release()
        self._log.close()


def make_certificate(directory):
    """Writes ca.pem, and cert.pem with key.pem for 127.0.0.1."""
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 "
    for arguments in (
        "-subj /CN=ca -keyout ca.key -out ca.pem -addext keyUsage=keyCertSign",
        "-subj /CN=broker -keyout key.pem -out cert.pem -CA ca.pem -CAkey ca.key"
        " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
    ):
        subprocess.run((request + arguments).split(), cwd=directory, check=True, capture_output=True)


class Broker:
    """A real broker. A secure one has TLS and needs a token."""

    def __init__(self, secure=False):
        self._scratch = tempfile.TemporaryDirectory()
        self._directory = Path(self._scratch.name)
        self._address = "127.0.0.1:0"
        self.token = self.ca_file = None
        if secure:
            make_certificate(self._directory)
            self.ca_file = str(self._directory / "ca.pem")
        self.start()
        if secure:
            self.token = self.create_token(rights=["admin"])["token"]

    def start(self):
        settings = self._directory / "plimsoll.toml"
        text = f'[[listen]]\naddress = "{self._address}"\n'
        if self.ca_file:
            text += f'tls = {{ cert = "{self._directory}/cert.pem", key = "{self._directory}/key.pem" }}\n'
        settings.write_text(text)
        self.program = Program(
            [os.environ["PLIMSOLL"], "serve", "--json", "--data", self._directory / "data", "--settings", settings]
        )
        self.url = self.program.event()["url"]
        self._address = urlsplit(self.url).netloc

    def connect(self):
        if not self.ca_file:
            return http.client.HTTPConnection(self._address, timeout=DEADLINE_SECONDS)
        tls = ssl.create_default_context(cafile=self.ca_file)
        return http.client.HTTPSConnection(self._address, timeout=DEADLINE_SECONDS, context=tls)

    def ask(self, method, path, **fields):
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        with closing(self.connect()) as connection:
            connection.request(method, f"/api/v1/{path}", json.dumps(fields).encode() if fields else None, headers)
            response = connection.getresponse()
            result = json.load(response)
        assert response.status < 300, result
        return result

    def create_token(self, **fields):
        return self.ask("POST", "tokens", **fields)

    def close(self):
        self.program.close()
        self._scratch.cleanup()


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
        with closing(self.server.broker.connect()) as connection:
            connection.request("POST", self.path[len("/mq") :], body, {"Content-Type": self.headers["Content-Type"]})
            response = connection.getresponse()
            return response.status, {}, response.read()
