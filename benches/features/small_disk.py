"""A file system for a script to fill. It needs root and loop devices."""

import os
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path

EXT4 = ("mkfs.ext4", "-b4096", "-m0")


def mount(stack: ExitStack, mebibytes: int, mkfs: tuple[str, ...] = EXT4) -> Path:
    """Returns an empty directory on it. The path leads through a descriptor, so that no other disk can be filled."""
    scratch = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    image, disk = scratch / "image", scratch / "disk"
    with image.open("wb") as file:
        file.truncate(mebibytes << 20)
    disk.mkdir()
    subprocess.run([*mkfs, "-q", image], check=True)
    subprocess.run(["mount", "-o", "loop", image, disk], check=True)
    stack.callback(subprocess.check_call, ["umount", disk])
    (disk / "data").mkdir()
    descriptor = os.open(disk / "data", os.O_RDONLY)
    stack.callback(os.close, descriptor)
    return Path(f"/proc/{os.getpid()}/fd/{descriptor}")
