import os

from fencepost import Lease, fenced
from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

primary = create_engine(os.environ["DATABASE_URL"])
replica = create_engine(os.environ["REPLICA_URL"])


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    state: Mapped[str]


class RoutingSession(Session):
    def get_bind(self, mapper=None, **arguments):
        return primary if self._flushing else replica


with Lease("payroll") as lease, fenced(lease, primary, "orders"):
    for routed in (RoutingSession(primary), Session(primary, binds={Order: replica})):
        with routed, routed.begin():
            assert routed.get(Order, 7).state == "lagging"
    with Session(primary) as session, session.begin():
        order = session.get(Order, 7)
        assert order.state == "new"
        order.state = "paid"
