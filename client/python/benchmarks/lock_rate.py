"""One thread takes and frees a lock: this client on fencepost, beside kazoo on ZooKeeper.

    apt-get install zookeeper && pip install kazoo && make build
    python3 client/python/benchmarks/lock_rate.py

Each system has three nodes on loopback, which sync to disk. One fencepost cluster has TLS and
permissions, as 'fencepost init' sets them up, and one has neither. ZooKeeper has neither, and kazoo
is connected to its leader. The three take turns, so that other load on the machine meets them alike."""

from __future__ import annotations

import argparse
import contextlib
import os
import pathlib
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path.append(str(ROOT / "client" / "python"))  # last, so that PYTHONPATH can name another version

from kazoo.client import KazooClient

from fencepost import Client, Lease

START_SECONDS = 120
Turn = Callable[[], None]  # takes and frees the lock once


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def start(stack: contextlib.ExitStack, *command: str | pathlib.Path) -> None:
    env = {name: value for name, value in os.environ.items() if not name.startswith("FENCEPOST_")}
    process = stack.enter_context(subprocess.Popen(command, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stack.callback(process.kill)


def fencepost_turn(client: Client) -> Turn:
    def turn() -> None:
        with Lease("bench", ttl=10, wait=60, client=client):
            pass

    return turn


def fencepost_with_tls(stack: contextlib.ExitStack, program: str, directory: pathlib.Path) -> Turn:
    apis = free_ports(6)
    rafts = [apis.pop() for _ in range(3)]
    nodes = [f"n{i}=127.0.0.1:{apis[i]}:{rafts[i]}" for i in range(3)]
    subprocess.run([program, "init", "--dir", directory, *nodes], check=True, capture_output=True)
    for i in range(3):
        start(stack, program, "server", "--config", directory / "nodes" / f"n{i}" / "fencepost.yaml")
    admin = directory / "admin"
    urls = [f"https://127.0.0.1:{port}" for port in apis]
    return fencepost_turn(Client(urls, auth_token_file=admin / "token", tls_ca=admin / "api-ca.crt", patience=START_SECONDS))


def fencepost_without_tls(stack: contextlib.ExitStack, program: str, directory: pathlib.Path) -> Turn:
    script = ROOT / "scripts" / "cluster.sh"
    env = {"PATH": os.environ["PATH"], "FENCEPOST_BIN": program, "FENCEPOST_DIR": str(directory), "BASE_HTTP": "auto", "READY_SECONDS": str(START_SECONDS)}
    stack.callback(subprocess.run, [script, "stop"], env=env, capture_output=True, check=False)
    urls = subprocess.run([script, "start", "3"], env=env, check=True, capture_output=True, text=True).stdout
    return fencepost_turn(Client(urls, auth_token=""))


def zookeeper(stack: contextlib.ExitStack, jar: str, directory: pathlib.Path) -> Turn:
    ports = free_ports(9)
    servers = [f"server.{i + 1}=127.0.0.1:{ports[3 + i]}:{ports[6 + i]}" for i in range(3)]
    for i in range(3):
        data = directory / str(i + 1)
        data.mkdir(parents=True)
        (data / "myid").write_text(str(i + 1))
        own = [f"dataDir={data}", f"clientPort={ports[i]}", "clientPortAddress=127.0.0.1"]
        common = ["tickTime=2000", "initLimit=10", "syncLimit=5", "admin.enableServer=false", "4lw.commands.whitelist=srvr"]
        (data / "zoo.cfg").write_text("\n".join(own + common + servers))
        start(stack, "java", "-Xmx1g", "-cp", jar, "org.apache.zookeeper.server.quorum.QuorumPeerMain", data / "zoo.cfg")
    client = KazooClient(f"127.0.0.1:{zookeeper_leader(ports[:3])}")
    client.start(START_SECONDS)
    stack.callback(client.stop)
    lock = client.Lock("/bench")

    def turn() -> None:
        with lock:
            pass

    return turn


def zookeeper_leader(ports: Sequence[int]) -> int:
    """Waits until all three nodes serve."""
    end = time.monotonic() + START_SECONDS
    while time.monotonic() < end:
        modes = [zookeeper_mode(port) for port in ports]
        if sorted(modes) == ["follower", "follower", "leader"]:
            return ports[modes.index("leader")]
        time.sleep(0.2)
    sys.exit(f"ZooKeeper did not start within {START_SECONDS} s")


def zookeeper_mode(port: int) -> str:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
        connection.sendall(b"srvr")
        return connection.makefile().read().partition("Mode: ")[2].partition("\n")[0]
    return ""


def rate(turn: Turn, seconds: float) -> float:
    began = time.monotonic()
    count = 0
    while time.monotonic() < began + seconds:
        turn()
        count += 1
    return count / (time.monotonic() - began)


def compare(systems: dict[str, Turn], warm_up: float, rounds: int, seconds: float) -> None:
    for turn in systems.values():
        rate(turn, warm_up)
    names = list(systems)
    rates: dict[str, list[float]] = {name: [] for name in names}
    for number in range(rounds):
        first = number % len(names)
        for name in names[first:] + names[:first]:
            rates[name].append(rate(systems[name], seconds))
    print(f"{'':24}{'locks a second':>16}{'ratio to kazoo':>16}  (lowest and highest of {rounds} rounds)")
    for name in names:
        ratios = [ours / theirs for ours, theirs in zip(rates[name], rates["kazoo"])]
        print(f"{name:24}{statistics.median(rates[name]):16.0f}{statistics.median(ratios):16.2f}  ({min(ratios):.2f}, {max(ratios):.2f})")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", default=str(ROOT / "bin" / "fencepost"))
    parser.add_argument("--zookeeper-jar", default="/usr/share/java/zookeeper.jar")
    parser.add_argument("--warm-up", type=float, default=10, help="seconds for each system; the JVM needs them")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=1, help="for each system in each round")
    options = parser.parse_args()
    for path in options.program, options.zookeeper_jar:
        if not os.path.exists(path):
            parser.error(f"{path} does not exist; --help says what to install")
    with contextlib.ExitStack() as stack:
        directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        systems = {
            "kazoo": zookeeper(stack, options.zookeeper_jar, directory / "zookeeper"),
            "fencepost with TLS": fencepost_with_tls(stack, options.program, directory / "tls"),
            "fencepost without TLS": fencepost_without_tls(stack, options.program, directory / "plain"),
        }
        compare(systems, options.warm_up, options.rounds, options.seconds)


if __name__ == "__main__":
    main()
