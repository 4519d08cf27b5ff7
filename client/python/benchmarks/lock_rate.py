"""Threads take and free locks: this client on fencepost, beside kazoo on ZooKeeper.

    apt-get install libzookeeper-java default-jre-headless
    python3 client/python/benchmarks/lock_rate.py

This runs the Python rows of 'make bench-peers', which scripts/peers/README.md describes."""

import argparse
import os
import pathlib
import shlex
import sys

ROOT = pathlib.Path(__file__).resolve().parents[3]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--program", type=pathlib.Path, help="the server to measure (default: this checkout's)")
    parser.add_argument("--zookeeper-jar", type=pathlib.Path, help="(default: Debian's)")
    parser.add_argument("--warm-up", type=float, default=30, help="seconds for ZooKeeper; the JVM needs them")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=1, help="for each system in each round")
    options = parser.parse_args()

    flags = ["-rows", "Python", "-ranges", f"-warm-up={options.warm_up:f}s", f"-rounds={options.rounds}", f"-turn={options.seconds:f}s"]
    if options.program:
        flags.append(f"-program={options.program.absolute()}")
    if options.zookeeper_jar:
        os.environ["ZOOKEEPER_CLASSPATH"] = str(options.zookeeper_jar.absolute())
    for_make = shlex.join(flags).replace("$", "$$")
    try:
        os.execvp("make", ["make", "-s", "-C", str(ROOT), "bench-peers", f"BENCHFLAGS={for_make}"])
    except OSError as error:
        sys.exit(f"running make: {error}")


if __name__ == "__main__":
    main()
