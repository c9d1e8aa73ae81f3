"""Generate and apply two migrations of a model, and use it through SQLAlchemy's ORM."""

import sys
from contextlib import redirect_stdout
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import sqlalchemy as sa
from alembic import command
from alembic.config import Config
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, relationship, selectinload

ENVIRONMENT = """
from alembic import context

with context.config.attributes["engine"].connect() as connection:
    context.configure(connection, target_metadata=context.config.attributes["metadata"])
    with context.begin_transaction():
        context.run_migrations()
"""


class Base(DeclarativeBase):
    pass


class Customer(Base):
    __tablename__ = "customers"
    id: Mapped[int] = mapped_column(primary_key=True)
    email: Mapped[str] = mapped_column(sa.String(80), unique=True)
    details: Mapped[dict | None] = mapped_column(sa.JSON)
    joined: Mapped[datetime] = mapped_column(sa.DateTime(timezone=True), server_default=sa.func.now())
    orders: Mapped[list["Order"]] = relationship(order_by="Order.id", cascade="all, delete-orphan")


class Order(Base):
    __tablename__ = "orders"
    __table_args__ = (sa.CheckConstraint("total > 0", name="total_is_positive"),)
    id: Mapped[int] = mapped_column(sa.BigInteger, sa.Identity(start=100), primary_key=True)
    customer_id: Mapped[int] = mapped_column(
        sa.ForeignKey("customers.id", ondelete="CASCADE", onupdate="RESTRICT"), index=True
    )
    total: Mapped[Decimal] = mapped_column(sa.Numeric(12, 2))


def migrate(name):
    with redirect_stdout(sys.stderr):
        command.revision(config, name, autogenerate=True, rev_id=name)
    script = next(Path("migrations/versions").glob(f"{name}*.py")).read_text()
    print(script.partition("def upgrade")[2])
    command.upgrade(config, "head")
    command.check(config)  # Raises if the tables differ from the model.


engine = sa.create_engine("postgresql+psycopg://")
config = Config("alembic.ini", stdout=sys.stderr, attributes={"engine": engine, "metadata": Base.metadata})
with redirect_stdout(sys.stderr):
    command.init(config, "migrations")
Path("migrations/env.py").write_text(ENVIRONMENT)
config = Config("alembic.ini", stdout=sys.stderr, attributes=config.attributes)

migrate("first")
with Session(engine) as session:
    for name in ("ada", "zoë"):
        orders = [Order(total=Decimal(each)) for each in ("10.50", "0.99")]
        session.add(Customer(email=f"{name}@example.com", details={"z": 1, "a": [name]}, orders=orders))
    session.commit()
    session.add(Customer(email="ada@example.com"))
    try:
        session.commit()
    except sa.exc.IntegrityError as error:
        print(error.orig.sqlstate, error.orig.diag.constraint_name)

Order.shipped = mapped_column(sa.DateTime(timezone=True), index=True)
Customer.phone = mapped_column(sa.String(20))
Customer.__table__.append_constraint(sa.UniqueConstraint("phone", name="one_customer_a_phone"))
migrate("second")
with Session(engine) as session:
    session.get_one(Order, 100).shipped = datetime(2026, 3, 29, 1, 30, tzinfo=UTC)
    session.delete(session.get_one(Order, 103))
    session.commit()
    for each in session.scalars(sa.select(Customer).options(selectinload(Customer.orders)).order_by("id")):
        print(
            each.id, each.email, each.details, [(one.id, one.total, str(one.shipped)) for one in each.orders]
        )
    totals = sa.select(Customer.email, sa.func.sum(Order.total)).join(Order).group_by(Customer.email)
    print(session.execute(totals.where(Customer.details["z"].as_integer() == 1).order_by("email")).all())
command.downgrade(config, "first")
print([each["name"] for each in sa.inspect(engine).get_columns("orders")])
