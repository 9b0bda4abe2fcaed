"""Emulates hosts on a network with delay and packet loss. Requires Linux, root and `ip`.

Each host is an anonymous network namespace with a TUN device, so it reaches only the other hosts, and disappears with
this process. A thread forwards the packets, because many kernels lack netem.
"""

import contextlib
import ctypes
import fcntl
import os
import random
import select
import socket
import struct
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterator
from pathlib import Path

import servers

ROUND_TRIP_SECS = 0.002

#: The minimum retransmission timeout of new sockets in the current namespace. Linux has it since 6.11.
RTO_MIN = Path("/proc/sys/net/ipv4/tcp_rto_min_us")

NAMESPACE = "/proc/thread-self/ns/net"
CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
LIBC = ctypes.CDLL(None, use_errno=True)


def check(status: int) -> None:
    if status:
        raise OSError(ctypes.get_errno(), f"cannot switch the network namespace: {os.strerror(ctypes.get_errno())}")


@contextlib.contextmanager
def restoring_namespace() -> Iterator[None]:
    with open(NAMESPACE, "rb") as original:
        try:
            yield
        finally:
            check(LIBC.setns(original.fileno(), CLONE_NEWNET))


class Host(servers.Host):
    def __init__(self, ip: str, rto_min_ms: int | None, files: contextlib.ExitStack) -> None:
        self.ip = ip
        #: The probability that a packet from or to this host is lost.
        self.loss = 0.0
        with restoring_namespace():
            check(LIBC.unshare(CLONE_NEWNET))
            self._namespace = os.open(NAMESPACE, os.O_RDONLY)
            files.callback(os.close, self._namespace)
            self.tun = os.open("/dev/net/tun", os.O_RDWR)
            files.callback(os.close, self.tun)
            fcntl.ioctl(self.tun, TUNSETIFF, struct.pack("16sH22x", b"tun0", IFF_TUN | IFF_NO_PI))
            commands = f"link set lo up\naddress add {ip}/24 dev tun0\nlink set tun0 up\n"
            subprocess.run([servers.databases.program("ip"), "-batch", "-"], input=commands, text=True, check=True)
            if rto_min_ms:
                RTO_MIN.write_text(str(1000 * rto_min_ms))

    @contextlib.contextmanager
    def entered(self) -> Iterator[None]:
        with restoring_namespace():
            check(LIBC.setns(self._namespace, CLONE_NEWNET))
            yield


def forward(hosts: list[Host], is_done: threading.Event) -> None:
    """All packets have the same delay, so one queue keeps them in order. The senders' TCP windows bound it."""
    by_tun = {host.tun: host for host in hosts}
    by_address = {socket.inet_aton(host.ip): host for host in hosts}
    in_flight = deque[tuple[float, Host, bytes]]()
    while not is_done.is_set():
        timeout = max(in_flight[0][0] - time.monotonic(), 0) if in_flight else 0.1
        for tun in select.select(list(by_tun), [], [], timeout)[0]:
            packet = os.read(tun, 2048)
            target = by_address.get(packet[16:20]) if packet[0] >> 4 == 4 else None
            if target and random.random() >= max(by_tun[tun].loss, target.loss):
                in_flight.append((time.monotonic() + ROUND_TRIP_SECS / 2, target, packet))
        while in_flight and in_flight[0][0] <= time.monotonic():
            _, target, packet = in_flight.popleft()
            os.write(target.tun, packet)


@contextlib.contextmanager
def start(count: int, rto_min_ms: int | None) -> Iterator[list[Host]]:
    """Yields connected hosts without loss. `rto_min_ms` overrides the kernel's minimum retransmission timeout."""
    with contextlib.ExitStack() as files:
        hosts = [Host(f"192.0.2.{number + 1}", rto_min_ms, files) for number in range(count)]
        is_done = threading.Event()
        forwarder = threading.Thread(target=forward, args=(hosts, is_done))
        forwarder.start()
        try:
            yield hosts
        finally:
            is_done.set()
            forwarder.join()
