import asyncio
import os

from fencepost import AsyncLease, fenced
from sqlalchemy import make_url, text
from sqlalchemy.ext.asyncio import create_async_engine

engine = create_async_engine(make_url(os.environ["DATABASE_URL"]).set(drivername="postgresql+asyncpg"))

async def pay(order):
    async with engine.begin() as db:
        await db.execute(text("UPDATE orders SET state = 'paid' WHERE id = :id"), {"id": order})

async def main():
    async with AsyncLease("payroll") as lease, fenced(lease, engine, "orders"):
        await asyncio.gather(pay(7), pay(8))
    await engine.dispose()

asyncio.run(main())
