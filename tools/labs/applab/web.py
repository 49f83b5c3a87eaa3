"""`web.py MODULE KIND…` stands for a web server. Once its input has ended it enqueues jobs, PAUSE seconds apart, until SIGUSR1.

COUNT limits how many it sends.
"""

import importlib
import itertools
import os
import signal
import sys
import threading
import time

from jobs import note

enough = threading.Event()
signal.signal(signal.SIGUSR1, lambda *_: enough.set())
application = importlib.import_module(sys.argv[1])
application.prepare_web()
print("ready", flush=True)
sys.stdin.read()
kinds = itertools.islice(itertools.cycle(sys.argv[2:]), int(os.environ.get("COUNT", sys.maxsize)))
for number, kind in enumerate(kinds):
    time.sleep(float(os.environ["PAUSE"]))
    if enough.is_set():
        break
    try:
        application.send(kind, number)
    except Exception as error:
        print(f"job {number} was not accepted: {error!r}", file=sys.stderr)
        time.sleep(0.2)
    else:
        note(f"accepted-{kind}", number)
# Results are still read.
threading.Event().wait()
