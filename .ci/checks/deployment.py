"""The inside of check-deployment.sh, which gives it namespaces of its own and the tools.

There is no container engine. Compose and a Kubernetes API server each read their file, and what they make of it runs as processes in
a chroot, each with its own network address.
"""

import base64
import http.client
import json
import os
import re
import secrets
import signal
import ssl
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

from plimsoll_client import Client
from proxies import proxy_command
from proxy_retries import PORTS, check_retries, mock_nodes
from testkit import Program, clear_environment, make_certificate, until

ROOT, SCRATCH, PLIMSOLL = Path(__file__).resolve().parents[2], Path(sys.argv[1]), os.environ["PLIMSOLL"]
PACKAGING, PRIVATE = ROOT / "packaging", SCRATCH / "private"
TOKEN, SECRET = secrets.token_hex(32), secrets.token_hex(32)
AMQP_PORT = 5672
# Only a failing check waits this long.
PATIENCE = 180
# A proxy that decodes or normalises paths sends these to another queue, or to none.
NAMES = ["jobs", "orders/eu", "a/../jobs", "a//b", "a;b", "a%2Fb", "a?b#c", "a\\b", "a b+é"]
NODE_JOB = """
const client = new (await import(process.argv[1])).Client({ url: process.argv[2] })
const queue = client.queue('a/../jobs'), seen = []
await queue.publish('node')
await queue.worker((message) => void seen.push(message.text())).run({ untilEmpty: true })
await client.close()
console.log(seen.join())
"""


def run(*command: str | Path, **options: Any) -> str:
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=PATIENCE + 30, **options)
    assert done.returncode == 0, f"{command} ended with exit code {done.returncode}: {done.stdout}"
    return str(done.stdout)


def succeeds(*command: str) -> bool:
    return subprocess.run(command, capture_output=True).returncode == 0


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


@contextmanager
def running(*command: str | Path) -> Iterator[Program]:
    """Shows the program's log if something fails meanwhile."""
    with closing(Program(command)) as program:
        try:
            yield program
        except BaseException:
            print(f"-- the log of {command}\n{program.log()[-3000:]}")
            raise


@contextmanager
def sent(url: str, method: str, body: str | None = None, host: str | None = None) -> Iterator[http.client.HTTPConnection]:
    parts = urlsplit(url)
    if parts.scheme == "https":
        trust = ssl.create_default_context(cafile=PRIVATE / "ca.pem")
        connection: http.client.HTTPConnection = http.client.HTTPSConnection(parts.netloc, timeout=PATIENCE, context=trust)
    else:
        connection = http.client.HTTPConnection(parts.netloc, timeout=PATIENCE)
    with closing(connection):
        connection.request(method, parts.path, body, {"Host": host or parts.netloc, "Authorization": f"Bearer {TOKEN}"})
        yield connection


def wait_for(url: str, program: Program, host: str | None = None) -> None:
    """Until it answers with 200."""
    end = time.monotonic() + PATIENCE
    while True:
        with suppress(OSError, http.client.HTTPException), sent(url, "GET", host=host) as connection:
            if connection.getresponse().status == 200:
                return
        assert program.process.poll() is None and time.monotonic() < end, f"no 200 from {url}, as {host or 'itself'}"
        time.sleep(0.2)


def work_off(client: Client, queue: str) -> list[str]:
    seen: list[str] = []
    client.queue(queue).worker(lambda message: seen.append(message.text())).run(until_empty=True)
    return seen


def guide_block(page: str, language: str) -> str:
    return (ROOT / "docs/operating" / page).read_text().split(f"```{language}\n")[1].split("```")[0]


def check_times() -> None:
    """The files' times must fit the broker's defaults."""
    settings = run(PLIMSOLL, "settings", "--json")

    def default(name: str) -> int:
        [seconds] = re.findall(rf'"{name}","value":"(\d+)s"', settings)
        return int(seconds)

    def number(file: str, name: str) -> int:
        [found] = re.findall(rf"\b{name}[:= ]+(\d+)s?\b", (PACKAGING / file).read_text())
        return int(found)

    delay = default("cluster.stop_delay")
    assert number("proxies/haproxy.cfg", "inter") * number("proxies/haproxy.cfg", "fall") < delay
    assert number("proxies/traefik-routes.yml", "interval") < delay
    assert number("proxies/nginx.conf", "keepalive_timeout") < delay
    assert number("proxies/nginx.conf", "fail_timeout") <= delay
    stop = delay + default("http.stop_timeout") + default("broker.disk_timeout")
    assert number("compose/cluster.yaml", "stop_grace_period") > stop
    assert number("kubernetes/plimsoll.yaml", "terminationGracePeriodSeconds") > stop
    assert number("plimsoll.service", "TimeoutStopSec") > stop


# Proxies


def use_proxy(url: str, direct: Client) -> None:
    with closing(Client(url)) as client:
        for name in NAMES:
            direct.queue(name).declare()
            client.queue(name).publish(name)
            run(PLIMSOLL, "queue", "publish", name, name, "--url", url)
        for name in NAMES:
            assert direct.queue(name).status()["messages"]["ready"] == 2, f"a publish to {name} has gone astray"
        for name in NAMES:
            assert work_off(client, name) == [name, name], name
    assert run("node", "--input-type=module", "-e", NODE_JOB, SCRATCH / "client/index.js", url) == "node\n"

    # The message comes while the response is open, and is published after its first line.
    jobs, queue = direct.queue("jobs"), f"{url}api/v1/queue/{quote('a/../jobs', safe='')}"
    with sent(f"{queue}/stream", "POST") as connection:
        lines = map(json.loads, connection.getresponse())
        assert "stream" in next(lines)
        direct.queue("a/../jobs").publish("streamed")
        message = next(line for line in lines if "receipt" in line)
        with sent(f"{queue}/ack", "POST", json.dumps({"receipt": message["receipt"]})) as ack:
            assert (message["payload"], json.load(ack.getresponse())["result"]) == ("streamed", "done")

    # The broker learns that a worker has left.
    with sent(f"{url}healthz", "GET") as connection:
        connection.getresponse().read()
        path = f"{urlsplit(url).path}api/v1/queue/jobs/receive"
        connection.request("POST", path, '{"wait_ms":60000}', {"Authorization": f"Bearer {TOKEN}"})
        until(lambda: jobs.status()["waiting"] == 1)
    until(lambda: jobs.status()["waiting"] == 0, 50)

    # The largest body that the broker takes is not the proxy's to refuse.
    line = json.dumps({"payload": "x" * ((1 << 17) - 16)}) + "\n"
    direct.queue("large").declare()
    body = write(PRIVATE / "large", line * 32)
    curl = ["curl", "-fsS", "--cacert", str(PRIVATE / "ca.pem"), "--oauth2-bearer", TOKEN, "-HContent-Type: application/x-ndjson"]
    run(*curl, "--data-binary", f"@{body}", f"{url}api/v1/queue/large/messages")


def check_proxy(name: str) -> None:
    urls = ["https://queue.example.com:8443/", "https://queue.example.com:8443/plimsoll/"]
    with mock_nodes() as nodes, running(*proxy_command(name, PRIVATE, [f"127.0.0.1:{port}" for port in PORTS])) as proxy:
        wait_for(f"{urls[0]}readyz", proxy)
        check_retries(nodes, ssl.create_default_context(cafile=PRIVATE / "ca.pem"), asks_readyz=name != "nginx")
    settings = write(PRIVATE / "plimsoll.toml", guide_block("proxies.md", "toml"))
    flags = ["--data", PRIVATE / name, "--settings", settings, "--admin-token-file", write(PRIVATE / "token", TOKEN)]
    with running(PLIMSOLL, "serve", *map(str, flags)) as broker, closing(Client()) as direct:
        wait_for("http://127.0.0.1:7272/readyz", broker)
        with running(*proxy_command(name, PRIVATE)) as proxy:
            wait_for(f"{urls[0]}readyz", proxy)
            for url in urls:
                use_proxy(url, direct)
            run("node", ROOT / "dashboard/tests/browser/proxy.js", *urls)


# Containers


@dataclass
class Container:
    name: str
    arguments: list[str]
    environment: dict[str, str]
    volume: str
    files: dict[str, str]
    # The values of `Host` with which clients call it, and its port for them.
    hosts: list[str]
    port: int
    # The paths of its probes. Without any, the image's health check counts.
    probes: list[str] = field(default_factory=list)
    address: str = ""

    @property
    def url(self) -> str:
        return f"http://{self.address}:{self.port}"


def image(instruction: str) -> str:
    """The argument of an instruction in the image's last stage."""
    return str(re.findall(rf"^{instruction} (.*)", (PACKAGING / "container/Containerfile").read_text(), re.MULTILINE)[-1])


def prepare(container: Container, everybody: list[Container]) -> list[str]:
    """Makes its network and its files, of which only the volume can be written. Returns the command that enters it."""
    space, root, user = container.address, PRIVATE / container.address, image("USER")
    write(root / "etc/hosts", "".join(f"{of.address} {of.name}\n" for of in everybody))
    write(root / "etc/plimsoll/plimsoll.toml", (PACKAGING / "container/plimsoll.toml").read_text())
    for path, text in container.files.items():
        write(root / path[1:], text)
    script = f"""
        ip netns add {space}
        ip link add {space} type veth peer name eth0 netns {space}
        ip link set {space} master br0 up
        ip -n {space} address add {space}/24 dev eth0
        ip -n {space} link set eth0 up
        ip -n {space} link set lo up
        mkdir -p usr proc dev program .{container.volume}/lost+found
        chmod 700 .{container.volume}/lost+found
        chown {user} .{container.volume}
        ln -s usr/bin usr/lib usr/lib64 .
        install "$PLIMSOLL" program/plimsoll
        mount --bind -o ro /usr usr
        mount --rbind /dev dev
        mount --bind .{container.volume} .{container.volume}
        mount --rbind . {root}
        mount -o remount,bind,ro {root}
    """
    run("sh", "-ec", script, cwd=root)
    variables = [f"{name}={value}" for name, value in {**container.environment, "PATH": "/program:/usr/bin"}.items()]
    enter = f"nsenter --net=/run/netns/{space} unshare --pid --kill-child --mount-proc={root}/proc chroot --userspec={user} {root}"
    return [*enter.split(), "env", "-i", *variables]


def run_containers(containers: list[Container]) -> None:
    """Starts them, publishes, and finds the message again after all have been stopped and started."""
    for container in containers:
        container.address = f"192.0.2.{len(list(PRIVATE.glob('192.*'))) + containers.index(container) + 2}"
    commands = [prepare(container, containers) for container in containers]
    health = json.loads(image("HEALTHCHECK").partition(" CMD ")[2])
    urls = ",".join(container.url for container in containers)
    for is_first in (True, False):
        with ExitStack() as stack:
            programs = [
                stack.enter_context(running(*enter, *json.loads(image("ENTRYPOINT")), *of.arguments))
                for enter, of in zip(commands, containers, strict=True)
            ]
            for enter, container, program in zip(commands, containers, programs, strict=True):
                for path in [*container.probes, "/readyz"]:
                    wait_for(container.url + path, program)
                if not container.probes:
                    until(partial(succeeds, *enter, *health), PATIENCE)
                for host in container.hosts:
                    wait_for(f"{container.url}/api/v1/queue", program, host)
                wait_for(f"{container.url}/api/health/checks/port-listener/{AMQP_PORT}", program)
            if len(containers) > 1:
                run(PLIMSOLL, "cluster", "status", "--wait", "--timeout", f"{PATIENCE}s", "--url", urls)
            with closing(Client(urls, timeout_ms=PATIENCE * 1000)) as client:
                if is_first:
                    client.queue("kept").declare()
                    client.queue("kept").publish("hello")
                else:
                    assert set(work_off(client, "kept")) == {"hello"}
            # The broker is process 1, which gets only the signals that it handles.
            for program in programs:
                os.kill(int(run("pgrep", "--parent", str(program.process.pid))), signal.SIGTERM)
            assert [program.process.wait(PATIENCE) for program in programs] == [0] * len(programs)


def check_compose() -> None:
    variables = {**os.environ, "CLUSTER_SECRET": SECRET, "BOOTSTRAP": "true"}
    for file in sorted(PACKAGING.glob("compose/*.yaml")):
        project = json.loads(run("docker-compose", "--file", file, "config", "--format", "json", env=variables))
        containers = []
        for name, service in project["services"].items():
            (port, amqp), (volume,) = service["ports"], service["volumes"]
            assert amqp["target"] == AMQP_PORT
            assert not service.get("read_only"), "Compose cannot copy a secret into it"
            sources = [secret["source"] for secret in service["secrets"]]
            files = {f"/run/secrets/{source}": variables[project["secrets"][source]["environment"]] for source in sources}
            hosts = [name, f"localhost:{port['published']}"]
            containers.append(Container(name, service["command"], service["environment"], volume["target"], files, hosts, port["target"]))
        assert len({service["volumes"][0]["source"] for service in project["services"].values()}) == len(containers)
        run_containers(containers)


@contextmanager
def control_plane() -> Iterator[None]:
    """A real API server that refuses unknown fields and unrestricted pods, and its controllers. No kubelet runs the pods."""
    key, users = PRIVATE / "key.pem", write(PRIVATE / "users", f"{TOKEN},admin,1,system:masters\n")
    server = f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --token-auth-file={users} --bind-address=127.0.0.1
        --advertise-address=192.0.2.1 --service-cluster-ip-range=198.51.100.0/24 --tls-cert-file={PRIVATE}/cert.pem
        --tls-private-key-file={key} --service-account-key-file={PRIVATE}/cert.pem --service-account-signing-key-file={key}
        --service-account-issuer=test --cert-dir={PRIVATE}/kubernetes"""
    url = "https://queue.example.com:6443"
    config = {
        "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": f"{PRIVATE}/ca.pem"}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "shop"}}],
        "current-context": "test",
    }
    os.environ.update(KUBECONFIG=str(write(PRIVATE / "kubeconfig", json.dumps(config))), KUBECACHEDIR=f"{PRIVATE}/kubectl")
    controllers = f"""kube-controller-manager --kubeconfig={PRIVATE}/kubeconfig --controllers=statefulset,disruption,serviceaccount
        --leader-elect=false --secure-port=0"""
    with running("etcd", "--data-dir", PRIVATE / "etcd"), running(*server.split()) as program:
        wait_for(f"{url}/readyz", program)
        kubectl("create", "namespace", "shop")
        kubectl("label", "namespace", "shop", "pod-security.kubernetes.io/warn=restricted")
        with running(*controllers.split()):
            yield


def kubectl(*arguments: str, **options: Any) -> str:
    return run("kubectl", "--warnings-as-errors", *arguments, **options)


def install_manifest() -> dict[str, Any]:
    """Follows the guide. Returns the manifest's objects with their defaults."""
    lines = guide_block("containers.md", "bash").replace("\\\n", "").splitlines()
    guide = "\n".join(takewhile(lambda line: " wait " not in line, lines)).replace("kubectl", "kubectl --warnings-as-errors")
    run("bash", "-ec", guide, cwd=ROOT, env={**os.environ, "CLUSTER_SECRET": SECRET})
    items = json.loads(kubectl("get", "statefulsets,services,secrets,configmaps", "--output=json"))["items"]
    return {f"{item['kind']}/{item['metadata']['name']}": item.get("spec") or item["data"] for item in items}


def pod_images() -> list[str]:
    return kubectl("get", "pods", "--output=jsonpath={.items[*].spec.containers[0].image}").split()


def mark_pod(number: int, is_ready: bool) -> None:
    """As a kubelet would."""
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
    kubectl("patch", "pod", f"plimsoll-{number}", "--subresource=status", "--type=merge", "--patch", json.dumps({"status": status}))


def check_upgrade() -> None:
    """All pods start before any is ready. An upgrade then begins with the node that is down, and stops no other meanwhile."""
    until(lambda: len(pod_images()) == 3)
    for number in range(3):
        mark_pod(number, number > 0)
    kubectl("wait", "poddisruptionbudget/plimsoll", "--for=jsonpath={.status.currentHealthy}=2")
    kubectl("set", "image", "statefulset/plimsoll", "plimsoll=next")
    replaced: list[int] = []
    with running(PACKAGING / "kubernetes/upgrade.sh") as upgrade:
        for count in (1, 2, 3):
            while not upgrade.line().startswith(f"{count} of 3 nodes are up to date, and 2 are ready"):
                pass
            [number] = [at for at, name in enumerate(pod_images()) if name == "next" and at not in replaced]
            replaced.append(number)
            mark_pod(number, True)
        assert upgrade.exit_code() == 0 and replaced[0] == 0, replaced
    run("bash", "-ec", guide_block("containers.md", "bash").splitlines()[-2])


def check_workers() -> None:
    """KEDA is not installed, so the API server can check only the Deployment."""
    deployment, _ = (PACKAGING / "kubernetes/workers.yaml").read_text().split("\n---\n")
    accepted = json.loads(kubectl("apply", "--dry-run=server", "--filename=-", "--output=json", input=deployment))
    [container] = accepted["spec"]["template"]["spec"]["containers"]
    run("node", SCRATCH / "client/command/main.js", *container["command"][1:], "--help")


def check_kubernetes() -> None:
    with control_plane():
        objects = install_manifest()
        check_upgrade()
        check_workers()
    stateful = objects["StatefulSet/plimsoll"]
    pod, clients, nodes = stateful["template"]["spec"], objects["Service/plimsoll"], objects[f"Service/{stateful['serviceName']}"]
    # Below, all pods start at once, and have their names from the start. This is what makes it so in Kubernetes.
    assert stateful["podManagementPolicy"] == "Parallel" and nodes["clusterIP"] == "None" and nodes["publishNotReadyAddresses"]
    assert clients["selector"] == nodes["selector"] == stateful["template"]["metadata"]["labels"]
    assert "{runAsUser}:{fsGroup}".format(**pod["securityContext"]) == image("USER")
    (spec,), (secret,), (claim,) = pod["containers"], pod["volumes"], stateful["volumeClaimTemplates"]
    ports = {port["name"]: port["containerPort"] for port in spec["ports"]}
    mounts = {mount["name"]: mount["mountPath"] for mount in spec["volumeMounts"]}
    values = objects[f"Secret/{secret['secret']['secretName']}"]
    files = {f"{mounts[secret['name']]}/{name}": base64.b64decode(value).decode() for name, value in values.items()}
    port, probes = clients["ports"][0]["targetPort"], [spec[probe]["httpGet"] for probe in ("livenessProbe", "readinessProbe")]
    assert all(probe["port"] == port for probe in probes)
    assert ports[clients["ports"][1]["targetPort"]] == AMQP_PORT
    containers = []
    for number in range(stateful["replicas"]):
        fields, variables = {"metadata.name": f"plimsoll-{number}", "metadata.namespace": "shop"}, dict[str, str]()
        for entry in spec["env"]:
            if named := entry.get("valueFrom", {}).get("configMapKeyRef"):
                value = objects[f"ConfigMap/{named['name']}"][named["key"]]
            else:
                value = entry.get("value") or fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            for earlier, text in variables.items():
                value = value.replace(f"$({earlier})", text)
            variables[entry["name"]] = value
        name = f"plimsoll-{number}.{stateful['serviceName']}"
        hosts, volume = [name, "plimsoll", "plimsoll.shop.svc.cluster.local"], mounts[claim["metadata"]["name"]]
        containers.append(Container(name, spec["args"], variables, volume, files, hosts, ports[port], [of["path"] for of in probes]))
    run_containers(containers)


def main() -> None:
    assert os.getpid() == 1, "run check-deployment.sh: this changes mounts and the network"
    clear_environment()
    os.umask(0o022)
    os.environ.update(PLIMSOLL_TOKEN=TOKEN, PLIMSOLL_CA_FILE=f"{PRIVATE}/ca.pem", TMPDIR=str(PRIVATE), no_proxy="*")
    script = f"""
        mount -t tmpfs tmpfs {PRIVATE}
        cd {PRIVATE}
        mkdir upper work
        mount -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work overlay /etc
        mount -t tmpfs tmpfs /run
        echo 127.0.0.1 localhost queue.example.com >/etc/hosts
        ip link set lo up
        ip link add br0 type bridge
        ip address add 192.0.2.1/24 dev br0
        ip link set br0 up
    """
    run("sh", "-ec", script)
    make_certificate(PRIVATE, "DNS:queue.example.com")
    write(Path("/etc/ssl/private/queue.pem"), (PRIVATE / "cert.pem").read_text() + (PRIVATE / "key.pem").read_text())
    for part in sys.argv[2:]:
        begun = time.monotonic()
        if check := {"compose": check_compose, "kubernetes": check_kubernetes}.get(part):
            check()
        else:
            check_proxy(part)
        print(f"{part}: ok, {time.monotonic() - begun:.0f} s")
    check_times()


if __name__ == "__main__":
    main()
