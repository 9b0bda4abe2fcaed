"""Starts the compared servers on loopback ports, with their data in a temporary directory."""

import contextlib
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

# The fencing tests start the same databases.
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "tests/support"))

import databases  # noqa: E402

ZOOKEEPER = Path("/usr/share/java/zookeeper.jar")

#: A process and its client port.
Node = tuple[databases.Server, int]


@dataclass(frozen=True)
class System:
    durability: str
    #: Yields each node as it starts, so that it is stopped even if a later one fails.
    start: Callable[[Path], Iterable[Node]]
    is_installed: Callable[[], bool]
    how_to_install: str


class Host:
    """This machine. `network.py` emulates others."""

    ip = "127.0.0.1"

    def entered(self) -> contextlib.AbstractContextManager[None]:
        """Within this context, new sockets and processes belong to the host."""
        return contextlib.nullcontext()


LOOPBACK = (Host(),) * 3


def storage(directory: Path, on_disk: bool) -> str:
    return f"--data-dir={directory.resolve() / 'data'}" if on_disk else "--in-memory"


def ticketing(root: Path, *, on_disk: bool) -> tuple[databases.Server, int]:
    port = databases.free_port()
    directory = root / f"ticketing-{port}"
    directory.mkdir()
    command = [databases.program("ticketing-server"), "--listen", f"127.0.0.1:{port}", "--admin", "127.0.0.1:0"]
    command.append(storage(directory, on_disk))
    # Run as the current user, because others may not be able to read the build directory.
    return databases.Server(directory, command, port, databases.sends_greeting, signal.SIGTERM, user=None), port


def ticketing_cluster(root: Path, *flags: str, on_disk: bool, hosts: Sequence[Host] = LOOPBACK) -> Iterator[Node]:
    clients, peers, admins = node_ports(3, kinds=3)
    members = ",".join(f"n{n}={host.ip}:{peers[n]}@{host.ip}:{clients[n]}" for n, host in enumerate(hosts))
    secret = root / f"peer-secret-{peers[0]}"
    secret.touch(0o600)
    secret.write_text(secrets.token_hex(32))
    for n, port in enumerate(clients):
        directory = root / f"ticketing-{port}"
        directory.mkdir()
        command = [databases.program("ticketing-server"), f"--cluster={members}", f"--slot=n{n}", f"--peer-secret-file={secret}"]
        command += [*flags, f"--admin=127.0.0.1:{admins[n]}", storage(directory, on_disk)]
        yield start_node(hosts[n], directory, command, port)
    init = [databases.program("ticketing-server"), "init", f"--cluster={members}", f"--peer-secret-file={secret}"]
    with hosts[0].entered():
        subprocess.run([*init, "--restart-grace=0"], check=True, stdout=subprocess.DEVNULL)
    wait_until_healthy("Ticketing", hosts, admins, "/readyz")


def redlock(root: Path) -> Iterator[Node]:
    """Three independent Redis servers."""
    for n in range(3):
        yield databases.redis(databases.make_directory(root, f"redlock-{n}"))


def durable_redis(root: Path) -> Node:
    """Like a server with `--data-dir`, it syncs every write before the response."""
    directory, port = databases.make_directory(root, "durable-redis"), databases.free_port()
    command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--appendonly", "yes", "--appendfsync", "always"]
    return databases.Server(directory, command, port, lambda port: databases.responds(port, b"PING\r\n", b"+PONG"), signal.SIGTERM), port


def durable_postgresql(root: Path) -> Node:
    """Unlike the server of the tests, it syncs its commits, and has a connection for each of 100 waiters."""
    directory, port = databases.make_directory(root, "postgresql"), databases.free_port()
    initdb = [databases.program("initdb"), "--pgdata=data", "--username=test", "--auth=trust", "--locale=C.UTF-8"]
    subprocess.run(initdb, cwd=directory, user=databases.USER, check=True, stdout=subprocess.DEVNULL)
    address = ["-h", "127.0.0.1", "-p", str(port)]
    # The runs share this server, and autovacuum would affect only some of them.
    command = [databases.program("postgres"), "-D", "data", "-k", "", "--max_connections=120", "--autovacuum=off", *address]
    probe = [databases.program("pg_isready"), "--quiet", *address]
    return databases.Server(directory, command, port, lambda _: subprocess.call(probe) == 0, signal.SIGQUIT), port


def zookeeper(root: Path) -> tuple[databases.Server, int]:
    directory, port = databases.make_directory(root, "zookeeper"), databases.free_port()
    settings = ["tickTime=2000", "dataDir=data", "clientPortAddress=127.0.0.1", f"clientPort={port}"]
    settings += ["maxClientCnxns=0", "admin.enableServer=false", "4lw.commands.whitelist=ruok,envi"]
    (directory / "zoo.cfg").write_text("\n".join(settings))
    command = ["java", "-Dzookeeper.jmx.log4j.disable=true", "-cp", str(ZOOKEEPER)]
    command += ["org.apache.zookeeper.server.ZooKeeperServerMain", "zoo.cfg"]
    return databases.Server(directory, command, port, lambda port: databases.responds(port, b"ruok", b"imok"), signal.SIGTERM), port


def etcd(root: Path, hosts: Sequence[Host]) -> Iterator[Node]:
    clients, peers = node_ports(len(hosts), kinds=2)
    members = ",".join(f"n{n}=http://{hosts[n].ip}:{port}" for n, port in enumerate(peers))
    for n, port in enumerate(clients):
        directory = root / f"etcd-{port}"
        directory.mkdir()
        client, peer = f"http://{hosts[n].ip}:{port}", f"http://{hosts[n].ip}:{peers[n]}"
        command = [databases.program("etcd"), f"--name=n{n}", "--data-dir=data", f"--initial-cluster={members}"]
        # The health check uses the host's own loopback address.
        urls = ",".join({client, f"http://127.0.0.1:{port}"})
        command += [f"--listen-client-urls={urls}", f"--advertise-client-urls={client}"]
        command += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
        yield start_node(hosts[n], directory, command, port)
    wait_until_healthy("etcd", hosts, clients, "/health")


def start_node(host: Host, directory: Path, command: list[str], port: int) -> Node:
    with host.entered():
        return databases.Server(directory, command, port, lambda _: True, signal.SIGKILL, user=None), port


def node_ports(size: int, kinds: int) -> list[list[int]]:
    """Distinct free ports: for each kind, one per node."""
    return [[databases.free_port() for _ in range(size)] for _ in range(kinds)]


def wait_until_healthy(name: str, hosts: Sequence[Host], ports: list[int], path: str) -> None:
    """A node is healthy only with a quorum, so this runs after all have started."""
    deadline = time.monotonic() + databases.TIMEOUT
    for host, port in zip(hosts, ports, strict=True):
        with host.entered():
            while not databases.responds(port, f"GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n\r\n".encode(), b"HTTP/1.1 200"):
                if time.monotonic() > deadline:
                    raise SystemExit(f"{name} did not start: {path} on port {port} is not healthy")
                time.sleep(0.05)


def has(*names: str) -> bool:
    """Whether one of these programs is installed."""
    with contextlib.suppress(SystemExit):
        return bool(databases.program(*names))
    return False


OURS = (lambda: has("ticketing-server"), "cargo xtask compare builds it")
ETCD = (lambda: has("etcd"), "cargo xtask compare builds it with Go")
REDIS = (lambda: has("redis-server", "redis-check-rdb"), "Debian: apt install redis-server")

ONE_IN_MEMORY, ONE_ON_DISK = "One server in memory", "One server on disk"
THREE_IN_MEMORY, THREE_ON_DISK = "Three nodes in memory", "Three nodes on disk"
IN_DATABASE = "The database's own lock"

SYSTEMS = {
    "Ticketing": System(ONE_IN_MEMORY, lambda root: [ticketing(root, on_disk=False)], *OURS),
    "Ticketing on disk": System(ONE_ON_DISK, lambda root: [ticketing(root, on_disk=True)], *OURS),
    "Ticketing cluster in memory": System(THREE_IN_MEMORY, lambda root: ticketing_cluster(root, on_disk=False), *OURS),
    "Ticketing cluster": System(THREE_ON_DISK, lambda root: ticketing_cluster(root, on_disk=True), *OURS),
    "Redis": System(ONE_IN_MEMORY, lambda root: [databases.redis(root)], *REDIS),
    "Redis on disk": System(ONE_ON_DISK, lambda root: [durable_redis(root)], *REDIS),
    "Redlock": System(THREE_IN_MEMORY, redlock, *REDIS),
    "PostgreSQL": System(IN_DATABASE, lambda root: [databases.postgresql(root)], lambda: has("initdb"), "Debian: apt install postgresql"),
    "PostgreSQL on disk": System(IN_DATABASE, lambda root: [durable_postgresql(root)], lambda: has("initdb"), "Debian: apt install postgresql"),
    "ZooKeeper": System(ONE_ON_DISK, lambda root: [zookeeper(root)], lambda: has("java") and ZOOKEEPER.exists(), "Debian: apt install zookeeper"),
    "etcd": System(ONE_ON_DISK, lambda root: etcd(root, LOOPBACK[:1]), *ETCD),
    "etcd cluster": System(THREE_ON_DISK, lambda root: etcd(root, LOOPBACK), *ETCD),
}


@contextlib.contextmanager
def start(names: Iterable[str], processes: dict[str, subprocess.Popen[bytes]] | None = None) -> Iterator[dict[str, str]]:
    """Yields the comma-separated addresses of the installed systems. They stop with this context or this process.

    `processes` receives the process of each address.
    """
    with tempfile.TemporaryDirectory(prefix="ticketing-compare-", ignore_cleanup_errors=True) as directory, contextlib.ExitStack() as running:
        root = Path(directory)
        # The databases may run as another user.
        root.chmod(0o755)
        addresses: dict[str, str] = {}
        for name in names:
            system = SYSTEMS[name]
            if system.is_installed():
                nodes: list[str] = []
                for server, port in system.start(root):
                    running.callback(server.stop)
                    nodes.append(f"127.0.0.1:{port}")
                    if processes is not None:
                        processes[nodes[-1]] = server.process
                addresses[name] = ",".join(nodes)
            else:
                print(f"skipping {name}: not installed ({system.how_to_install})", file=sys.stderr)
        yield addresses
