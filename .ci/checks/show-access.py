"""The clients of show-access.sh. They run in the worker's namespace, and in the server's directory."""

import contextlib
import json
import os
import signal
import ssl
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
from testkit import until

BROKER, PROXY = "https://192.0.2.1:7272", "https://192.0.2.1:8443"
QUEUE = "/api/v1/queue/shop.orders"
ADMIN, SHOP = (Path(f"{name}.token").read_text().strip() for name in ("admin", "shop"))


def shell(line):
    return subprocess.run(line, shell=True, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def client(token, url=BROKER, **options):
    trust = ssl.create_default_context(cafile="trusted.pem")
    headers = {"Authorization": f"Bearer {token}"}
    return httpx.Client(base_url=url, headers=headers, verify=trust, timeout=70, trust_env=False, **options)


def check(what, found, expected):
    print(f"{what}: {found}")
    assert found == expected, f"expected {expected}"


def through_the_proxy():
    print("== curl, and HAProxy in front")
    curl = "curl -s --cacert trusted.pem -o /dev/null -w '%{http_version} %{http_code}'"
    for url in (BROKER, PROXY):
        check(f"{url} with a token", shell(f"{curl} --oauth2-bearer {SHOP} {url}{QUEUE}"), "2 200")
        check(f"{url} without, by TLS 1.2", shell(f"{curl} --http1.1 --tls-max 1.2 {url}{QUEUE}"), "1.1 401")
    for url in (PROXY, BROKER):
        wrong = client("wrong", url)
        for number in range(11):
            last = wrong.get(QUEUE, headers={"X-Forwarded-For": f"198.51.100.{number}"})
        check(f"{url} limits the real address", (last.status_code, "from 192.0.2.2 " in last.text), (429, True))
    check("the command passes from it", "shop.orders" in shell(f"plimsoll queue list --url {PROXY}"), True)


class Chromium:
    """One page, driven by the DevTools protocol over descriptors 3 and 4."""

    def __init__(self):
        key = shell("openssl pkey -in key.pem -pubout -outform der | openssl dgst -sha256 -binary | base64")
        line = (
            "exec chromium --headless --no-sandbox --disable-gpu --no-first-run --disable-background-networking"
            " --disable-component-update --disable-sync --no-proxy-server --user-data-dir=profile --remote-debugging-pipe"
            f" --ignore-certificate-errors-spki-list={key} 3<&0 4>&1 >/dev/null 2>&1"
        )
        self.process = subprocess.Popen(line, shell=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.session, self.events = {}, []
        target = self.call("Target.createTarget", url="about:blank")
        self.session = self.call("Target.attachToTarget", flatten=True, **target)
        self.call("Network.enable")

    def call(self, method, **params):
        request = {"id": 1, "method": method, "params": params, **self.session}
        os.write(self.process.stdin.fileno(), json.dumps(request).encode() + b"\0")
        while True:
            text = b""
            while (byte := self.process.stdout.read(1)) not in (b"\0", b""):
                text += byte
            message = json.loads(text)
            if "id" in message:
                return message["result"]
            self.events.append(message)

    def run(self, script):
        done = self.call("Runtime.evaluate", expression=script, awaitPromise=True)
        assert "exceptionDetails" not in done, done
        return done["result"].get("value")

    def open(self, url):
        self.call("Page.navigate", url=url)
        until(lambda: self.run("location.origin + document.readyState") == f"{url}complete")

    def status(self, url, **options):
        """The status on the wire, which the page itself may not see."""
        self.events.clear()
        self.run(f"fetch('{url}', {json.dumps({'credentials': 'include', **options})}).catch(() => 0)")

        def statuses():
            self.run("0")
            events = [event["params"] for event in self.events]
            ours = [of["requestId"] for of in events if of.get("request", {}).get("url") == url]
            return [of["statusCode"] for of in events if "statusCode" in of and of["requestId"] in ours]

        until(statuses)
        return statuses()[0]


def in_a_browser():
    page = Chromium()
    for url in (BROKER, PROXY):
        print(f"== Chromium at {url}")
        session, publish = f"{url}/api/v1/session", f"{url}{QUEUE}/messages"
        page.open(url)
        check("log in", page.status(session, method="POST", headers={"Authorization": f"Bearer {SHOP}"}), 200)
        check("publish with the cookie", page.status(publish, method="POST"), 201)
        check("cookies that scripts see", len(page.run("document.cookie")), 0)
        inline = "s = document.createElement('script'); s.text = 'ran = 1'; document.body.append(s); 'ran' in window"
        check("an inline script runs", page.run(inline), False)
        page.open("https://192.0.2.1:8444")
        check("it does on a page without the policy", page.run(inline), True)
        check("publish from another port", page.status(publish, method="POST"), 403)
        page.open("https://192.0.2.3:8444")
        check("publish from another site", page.status(publish, method="POST"), 403)
        check("read from another site", page.status(session), 401)
        page.open(url)
        check("log out", page.status(session, method="DELETE"), 200)
        check("read after that", page.status(session), 401)
    page.process.terminate()
    page.process.wait()


@contextlib.contextmanager
def load():
    """Publishers and consumers without retries, on kept connections and on a new one for each request; and the command."""
    stop = threading.Event()

    def work(options):
        http, seen = client(SHOP, **options), Counter()
        while not stop.is_set():
            responses = [http.post(f"{QUEUE}/messages", content="x"), http.post(f"{QUEUE}/receive", json={"max": 32})]
            if receipts := [message["receipt"] for message in responses[1].json().get("messages", [])]:
                responses.append(http.post(f"{QUEUE}/ack", json={"receipts": receipts}))
            seen.update(f"{of.http_version} ok" if of.is_success else of.text for of in responses)
        return seen

    def command():
        seen = Counter()
        while not stop.is_set():
            shell("plimsoll queue publish shop.orders x --timeout 0s")
            seen["command ok"] += 1
        return seen

    with ThreadPoolExecutor(4) as pool:
        ways = [{"http2": True}, {}, {"limits": httpx.Limits(max_keepalive_connections=0)}]
        workers = [pool.submit(work, way) for way in ways] + [pool.submit(command)]
        try:
            time.sleep(1)
            yield
            time.sleep(1)
        finally:
            stop.set()
    seen = sum((worker.result() for worker in workers), Counter())
    check(f"failed requests beside {dict(seen)}", [kind for kind in seen if not kind.endswith(" ok")], [])


def under_load():
    admin = client(ADMIN)
    print("== A new certificate under load")
    with load():
        os.replace("new-cert.pem", "cert.pem")
        os.kill(int(Path("pid").read_text()), signal.SIGHUP)
        until(lambda: "another certificate" in admin.get("/api/v1/attention").text)
        print("with the old key it is refused, and attention says so")
        os.replace("new-key.pem", "key.pem")
        until(lambda: ssl.get_server_certificate(("192.0.2.1", 7272)) == Path("cert.pem").read_text())
        print("with its key it is served, without a signal")
    print("== A token is revoked under load")
    made = admin.post("/api/v1/tokens", json={"rights": ["publish", "consume"]}).json()
    admin.put("/api/v1/queue/empty")

    def until_refused(path, body):
        http = client(made["token"], http2=True)
        while (response := http.post(path, json=body)).is_success:
            pass
        return response.status_code, time.monotonic()

    with ThreadPoolExecutor(9) as pool, load():
        holders = [pool.submit(until_refused, "/api/v1/queue/empty/receive", {"wait_ms": 60000}) for _ in range(8)]
        holders.append(pool.submit(until_refused, f"{QUEUE}/messages", "x"))
        until(lambda: admin.get("/api/v1/queue/empty").json()["waiting"] == 8)
        begun = time.monotonic()
        admin.delete(f"/api/v1/tokens/{made['id']}").raise_for_status()
        statuses, ends = zip(*(holder.result() for holder in holders))
        # This address has used up its failed logins above.
        check(f"8 polls and a publisher are refused within {max(ends) - begun:.3f} s", set(statuses) <= {401, 429}, True)


shell(
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=new -keyout new-key.pem -out new-cert.pem"
    " -addext subjectAltName=IP:192.0.2.1 -addext basicConstraints=critical,CA:FALSE 2>&1; cat cert.pem new-cert.pem >trusted.pem"
)
os.environ.update(PLIMSOLL_URL=BROKER, PLIMSOLL_TOKEN=SHOP, PLIMSOLL_CA_FILE="trusted.pem")
through_the_proxy()
in_a_browser()
under_load()
