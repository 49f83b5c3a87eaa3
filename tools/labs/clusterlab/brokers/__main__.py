"""Tries whole brokers as a cluster: real processes, each in a network namespace, with real disks. Needs root.

    python3 tools/labs/clusterlab/brokers PROGRAM faults [--seconds 60 | --rounds N] [--nodes 3] [--seed N] [--fault NAME]
    python3 tools/labs/clusterlab/brokers PROGRAM small-disk [--sync-after 30]
    python3 tools/labs/clusterlab/brokers PROGRAM catch-up | restart-behind [--gib 10] [--sync-ms 10] [--own-disk]
    python3 tools/labs/clusterlab/brokers PROGRAM handovers | throttles [--seconds 60 | --rounds N]
    python3 tools/labs/clusterlab/brokers PROGRAM full-disks [--seconds 60]
    python3 tools/labs/clusterlab/brokers PROGRAM retries [--nodes 1] [--fs xfs] [--disk 300M] [--jobs 90000] [--nacks 1000000]
    python3 tools/labs/clusterlab/brokers PROGRAM damage [--seconds 60] [--seed N]
    python3 tools/labs/clusterlab/brokers PROGRAM bits [--when stopped] [--bits 1000] [--seed N]
    python3 tools/labs/clusterlab/brokers PROGRAM broken-link | leaving | stuck-messages | new-addresses | new-secret
    python3 tools/labs/clusterlab/brokers PROGRAM upgrade --earlier PROGRAM [--seconds 60]

TMPDIR picks the disk. The exit code is 1 if a promise was broken, and 77 without namespaces or mounts. The logs of a failed run stay.
"""

import argparse
import asyncio
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(sys.path[0], "../../../testkit/python"))

from bits import MOMENTS, bits
from catch_up import catch_up, restart_behind
from damage import damage
from faults import FAULTS, faults
from full_disks import full_disks
from handovers import broken_link, handovers
from hosts import MKFS, Unable, enter_hub
from lab import Lab
from leaving import leaving
from maintenance import new_addresses, new_secret
from retries import retries
from small_disk import small_disk
from stuck import stuck_messages
from throttles import throttles
from upgrade import upgrade

SCENES = {"faults": faults, "small-disk": small_disk, "catch-up": catch_up, "retries": retries, "leaving": leaving}
SCENES |= {"full-disks": full_disks, "damage": damage, "handovers": handovers, "broken-link": broken_link, "throttles": throttles}
SCENES |= {"upgrade": lambda lab, options: upgrade(lab, options.earlier, options.seconds), "stuck-messages": stuck_messages}
SCENES |= {"restart-behind": restart_behind, "new-addresses": new_addresses, "new-secret": new_secret, "bits": bits}
SKIPPED = 77


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", type=os.path.realpath)
    parser.add_argument("scene", choices=SCENES)
    parser.add_argument("--seconds", type=float, default=60, help="for how long new faults begin")
    parser.add_argument("--rounds", type=int, help="so many faults or handovers, however long they take")
    parser.add_argument("--nodes", type=int, choices=[1, 3, 5], default=3, help="1 is a broker without a cluster, for retries")
    parser.add_argument("--fs", choices=MKFS, default="ext4")
    parser.add_argument("--disk", default="300M")
    parser.add_argument("--jobs", type=int, default=90_000)
    parser.add_argument("--nacks", type=int, default=1_000_000)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--bits", type=int, default=1_000, help="how many flip on each node")
    parser.add_argument("--when", choices=MOMENTS, default="stopped", help="the state of all nodes when the bits flip")
    parser.add_argument("--fault", choices=[fault.__name__ for fault in FAULTS], help="only this one")
    parser.add_argument("--untimed", action="store_true", help="do not judge rates and how long service stops, as on a busy machine")
    parser.add_argument("--sync-after", type=int, default=30, help="cluster.sync_after, in seconds")
    parser.add_argument("--gib", type=float, default=10, help="the backlog; it takes three times as much disk")
    parser.add_argument("--sync-ms", type=int, default=0, help="what each sync of the node that catches up takes longer; needs cc")
    parser.add_argument("--own-disk", action="store_true", help="only the node that catches up uses the disk; the others use memory")
    parser.add_argument("--earlier", type=os.path.realpath, help="the program that upgrade and restart-behind begin with")
    parser.add_argument("--within", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.scene == "upgrade" and not options.earlier:
        parser.error("upgrade needs --earlier")
    if options.seconds <= 0 or (options.rounds is not None and options.rounds <= 0):
        parser.error("--seconds and --rounds must be above 0")
    if options.rounds and options.scene not in ("faults", "handovers", "throttles"):
        parser.error(f"{options.scene} takes no --rounds")
    if options.nodes == 1 and options.scene != "retries":
        parser.error(f"{options.scene} needs a cluster")
    if not options.within:
        # Nothing of it touches this machine's own network or mounts.
        unshare = ["unshare", "--net", "--mount"]
        if subprocess.run([*unshare, "true"]).returncode != 0:
            return SKIPPED
        os.execvp("unshare", [*unshare, sys.executable, *sys.argv, "--within"])
    random.seed(options.seed)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    lab, code = Lab(options.program, tempfile.mkdtemp(prefix="plimsoll-cluster-")), 0
    try:
        enter_hub()
        asyncio.run(SCENES[options.scene](lab, options))
        for host in lab.made:
            with open(host.log) as log:
                assert "panicked" not in log.read(), f"node {host.number} has panicked"
    except Unable as why:
        print(f"cannot run here: {why}")
        code = SKIPPED
    except Exception:
        traceback.print_exc()
        code = 1
    finally:
        lab.remove()
    if code == 1:
        print(f"the logs are in {lab.dir}")
    else:
        shutil.rmtree(lab.dir)
    return code


sys.exit(main())
