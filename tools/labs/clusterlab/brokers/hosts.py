"""Brokers as processes, each with a network namespace and a disk of its own, and what can be done to them."""

import contextlib
import glob
import os
import shutil
import signal
import subprocess
import uuid

from testkit import bootstrap, serve, until

MKFS = {"ext4": "mkfs.ext4 -q -m 0", "xfs": "mkfs.xfs -q", "xfs-parent": "mkfs.xfs -q -n parent=1"}


class Unable(Exception):
    """This machine or user cannot have namespaces or mounts."""


def run(line, check=True):
    done = subprocess.run(line.split(), capture_output=True, text=True)
    if check and done.returncode != 0:
        raise Unable(f"{line}: {done.stderr.strip()}")


def enter_hub():
    """Makes a bridge in this process's network namespace, which must be a new one."""
    run("ip link set lo up")
    run("ip link add hub up type bridge")
    run("ip address add 192.0.2.100/24 dev hub")


class Host:
    """One machine. Its address is of the block for documentation (RFC 5737)."""

    def __init__(self, lab, number, disk):
        """`disk` is the size of a file system of its own, such as "1G", or "tmpfs", or None for a directory."""
        self.lab, self.number, self.disk = lab, number, disk
        self.ip, self.space = f"192.0.2.{number}", f"brokers-{os.getpid()}-{number}"
        self.dir, self.log = f"{lab.dir}/{number}", f"{lab.dir}/{number}.log"
        self.process, self.is_mounted = None, False
        os.mkdir(self.dir)
        with open(f"{self.dir}.boot", "w") as file:
            print(uuid.uuid4(), file=file)

    def build(self):
        run(f"ip netns add {self.space}")
        run(f"ip link add port{self.number} up master hub type veth peer name wire netns {self.space}")
        run(f"ip -n {self.space} address add {self.ip}/24 dev wire")
        run(f"ip -n {self.space} link set wire up")
        if self.disk == "tmpfs":
            run(f"mount -t tmpfs tmpfs {self.dir}")
        elif self.disk:
            run(f"truncate --size {self.disk} {self.dir}.image")
            run(f"{MKFS[self.lab.file_system]} {self.dir}.image")
            run(f"mount -o loop {self.dir}.image {self.dir}")
        self.is_mounted = bool(self.disk)

    def start(self, clock=None, join=None):
        """`clock` is an offset and a speed as faketime(1) takes them, such as "+90 x1.1". `join` has the hosts for --join."""
        lab, env = self.lab, dict(self.lab.environment)
        if clock:
            env.update(LD_PRELOAD=glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")[0], FAKETIME=clock)
        contacts = join or [host for host in lab.hosts if host is not self and self.number > 1]
        join = ["--join", ",".join(f"{host.ip}:7273" for host in contacts)] if contacts else bootstrap(lab.program)
        flags = ["--plain", "--listen", f"{self.ip}:7272", "--admin-token-file", lab.secret, *lab.flags]
        flags += [] if lab.is_alone else ["--cluster", f"{self.ip}:7273", "--secret-file", lab.cluster_secret, *join]
        # As on machines of their own, no node can compare its boot time with that of another.
        own_boot = 'mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"'
        command = ["ip", "netns", "exec", self.space, "sh", "-c", own_boot, f"{self.dir}.boot", lab.program]
        self.process = serve(command, f"{self.dir}/data", *flags, environment=env, log=self.log).process

    def end(self, how=signal.SIGKILL):
        if self.process:
            self.process.send_signal(how)
            self.process.wait()
            self.process = None

    def check_runs(self):
        assert not self.process or self.process.poll() is None, f"node {self.number} has ended by itself"

    def move(self, ip):
        run(f"ip -n {self.space} address del {self.ip}/24 dev wire")
        run(f"ip -n {self.space} address add {ip}/24 dev wire")
        run("ip neigh flush dev hub")
        self.ip = ip

    def cut(self, other):
        """Its packets to that host get lost in silence: they go to a hardware address that nobody has."""
        run(f"ip -n {self.space} neigh replace {other.ip} lladdr 02:00:00:00:00:99 nud permanent dev wire")

    def mend(self, other):
        run(f"ip -n {self.space} neigh del {other.ip} dev wire")

    def freeze(self):
        """Every write to its disk hangs: fsfreeze(8)."""
        run(f"fsfreeze --freeze {self.dir}")

    def thaw(self):
        run(f"fsfreeze --unfreeze {self.dir}", check=False)

    def leave_free(self, size):
        """Another program takes all of its disk but so many bytes; or nothing, for None."""
        with open(f"{self.dir}/filler", "a") as filler:
            taken = os.fstat(filler.fileno()).st_size
            wanted = 0 if size is None else taken + shutil.disk_usage(self.dir).free - size
            if wanted > taken:
                # XFS may refuse one large call, though it has the space.
                for start in range(taken, wanted, 64 << 20):
                    os.posix_fallocate(filler.fileno(), start, min(64 << 20, wanted - start))
            else:
                filler.truncate(max(wanted, 0))

    def remove(self):
        if self.is_mounted:
            self.thaw()
        self.end()
        if self.is_mounted:
            with contextlib.suppress(AssertionError):
                until(lambda: run(f"umount {self.dir}", check=False) or not os.path.ismount(self.dir), seconds=5)
            run(f"rm -f {self.dir}.image")
            self.is_mounted = False
        shutil.rmtree(self.dir, ignore_errors=True)
        run(f"ip netns delete {self.space}", check=False)
