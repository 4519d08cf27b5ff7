import multiprocessing
import os
import sys
import threading
import time

import psycopg


def write():
    db = psycopg.connect(autocommit=True)
    for _ in range(10_000):
        db.execute(os.environ["WRITE"])
        with db.transaction():
            db.execute(os.environ["WRITE"])
            time.sleep(0.01)
        time.sleep(0.01)


if __name__ == "__main__":
    worker = {"threads": threading.Thread, "processes": multiprocessing.Process}[sys.argv[1]]
    for _ in range(2):
        worker(target=write).start()
