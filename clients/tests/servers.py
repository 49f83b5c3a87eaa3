"""`servers.py SERVER JOB` stands in for `driver.py JOB`, but does the job inside a request to that web server.

The application, served.py, takes over this program's input and output. The caller kills the process group.
"""

import os
import signal
import socket
import subprocess
import sys
import sysconfig
import tempfile

GUNICORN = [sys.executable, *"-m gunicorn served:wsgi --bind fd://{door} --timeout 0 --no-control-socket".split()]
UWSGI = "uwsgi --plugin python3 --master --need-app --http-socket fd://{door} --module served:wsgi".split()
SERVERS = {
    "gunicorn-sync": [*GUNICORN, "--preload"],
    "gunicorn-threads": [*GUNICORN, "--threads", "4"],
    "gunicorn-gevent": [*GUNICORN, "--worker-class", "gevent"],
    "uwsgi": UWSGI,
    "uwsgi-threads": [*UWSGI, "--enable-threads"],
    "uvicorn": [sys.executable, *"-m uvicorn served:asgi --fd {door} --lifespan off".split()],
}


def main(server, job):
    os.setpgid(0, 0)
    # What kills the tests does not reach this group.
    parent = os.getppid()
    signal.signal(signal.SIGALRM, lambda *_: os.getppid() == parent or os.killpg(0, signal.SIGKILL))
    signal.setitimer(signal.ITIMER_REAL, 1, 1)
    stops, stopper = os.pipe()
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: os.write(stopper, b"."))
    shared = [*map(os.dup, range(3)), stops]
    # uWSGI has an interpreter of its own, which knows nothing of the project's packages.
    path = [os.path.dirname(__file__), os.environ["PROJECT"], os.environ["PYTHONPATH"], sysconfig.get_path("purelib")]
    environment = {**os.environ, "PYTHONPATH": ":".join(path), "JOB": job, "DESCRIPTORS": " ".join(map(str, shared))}
    with socket.create_server(("127.0.0.1", 0)) as door:
        command, log = [word.format(door=door.fileno()) for word in SERVERS[server]], tempfile.TemporaryFile()
        passed = [door.fileno(), *shared]
        running = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log, pass_fds=passed)
        visit = socket.create_connection(door.getsockname())
    try:
        visit.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return int(visit.makefile("rb").read().partition(b"\r\n\r\n")[2])
    except (OSError, ValueError):
        log.seek(0)
        return log.read().decode()
    finally:
        signal.alarm(0)
        # At SIGINT, gunicorn exits from a greenlet, for which gevent may print a traceback into the job's log.
        running.send_signal(signal.SIGTERM if server == "gunicorn-gevent" else signal.SIGINT)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
