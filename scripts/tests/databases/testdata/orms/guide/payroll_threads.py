import os
from concurrent.futures import ThreadPoolExecutor

from fencepost import Lease, fenced, reset_fence
from sqlalchemy import create_engine, text

engine = create_engine(os.environ["DATABASE_URL"])


def pay(order):
    with engine.begin() as db:
        db.execute(text("UPDATE orders SET state = 'paid' WHERE id = :id"), {"id": order})


pool = ThreadPoolExecutor(4)
try:
    with Lease("payroll") as lease, fenced(lease, engine, "orders", all_threads=True):
        list(pool.map(pay, [7, 8]))
finally:
    pool.shutdown()  # waits for the workers
    reset_fence(engine)  # lets the process use the engine again after a failure
