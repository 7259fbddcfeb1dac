"""Shows what the attribute S on the peer's file keeps, and what it costs. write_through.sh sets the devices up."""

import fcntl
import os
import statistics
import struct
import subprocess
import time
from pathlib import Path

BLOCK = 4096
FIBMAP = 1
ROUNDS = 5
device = os.open("/dev/drbd0", os.O_WRONLY)


def set_flush_time(disk, milliseconds):
    table = f"{Path(disk + '.table').read_text().strip()} {milliseconds}"
    subprocess.run(["dmsetup", "reload", disk, "--table", table], check=True)
    subprocess.run(["dmsetup", "resume", "--noudevsync", disk], check=True)


def set_attribute(attribute):
    subprocess.run(["chattr", attribute, "peer/data"], check=True)
    os.sync()


def commit(data, offsets):
    for offset in offsets:
        os.pwrite(device, data, offset)
    os.fdatasync(device)


def would_outlast_a_power_cut():
    with open("peer/data", "rb") as file, open("peer.platter", "rb") as platter:
        (block,) = struct.unpack("i", fcntl.ioctl(file, FIBMAP, struct.pack("i", 0)))
        data = os.urandom(BLOCK)
        commit(data, [0])
        return os.pread(platter.fileno(), BLOCK, block * BLOCK) == data


def milliseconds_for(repeats, size, offsets):
    begin = time.monotonic()
    for _ in range(repeats):
        commit(bytes(size), offsets)
    return (time.monotonic() - begin) * 1000 / repeats


# DRBD's activity log gets all extents now, and not during a measurement.
commit(bytes(BLOCK), range(0, 32 << 20, 4 << 20))
set_flush_time("peer", 500)
for attribute in ["-S", "+S"]:
    set_attribute(attribute)
    kept = sum(would_outlast_a_power_cut() for _ in range(ROUNDS))
    print(f"{attribute}: the peer's disk has {kept} of {ROUNDS} commits")

for disk in ["primary", "peer"]:
    set_flush_time(disk, 8)
LOADS = {
    "a commit of 8 KiB": (20, 8192, [0]),
    "256 scattered writes and a sync": (1, 8192, range(0, 32 << 20, 128 << 10)),
    "8 MiB and a sync": (1, 8 << 20, [0]),
}
for name, load in LOADS.items():
    times = {"-S": [], "+S": []}
    for _ in range(ROUNDS):
        for attribute, taken in times.items():
            set_attribute(attribute)
            taken.append(milliseconds_for(*load))
    for attribute, taken in times.items():
        print(f"{attribute}: {name} takes {statistics.median(taken):.0f} ms ({min(taken):.0f} to {max(taken):.0f})")
