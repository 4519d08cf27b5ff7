"""Guards each tenant in a nested transaction, and then writes once more on the same connection."""

import sys

import pymysql

ORM, PORT, DATABASE, TABLE = sys.argv[1:]
GUARD = "CALL fencepost_guard_nested(%s, 'payroll', 5)"
ADD = f"UPDATE {TABLE} SET n = n + %s WHERE tenant = %s"
TENANTS = (1, 2, 3, 4)


def report(tenant: int, error: Exception) -> None:
    print(f"refused {tenant}: {getattr(error.__cause__, 'sqlstate', error)}")


def with_django() -> None:
    import django
    from django.conf import settings
    from django.db import DatabaseError, connection, transaction

    pymysql.install_as_MySQLdb()
    database = {"ENGINE": "django.db.backends.mysql", "HOST": "127.0.0.1", "PORT": PORT, "NAME": DATABASE}
    settings.configure(DATABASES={"default": {**database, "USER": "keeper"}})
    django.setup()
    with transaction.atomic():
        for tenant in TENANTS:
            try:
                with transaction.atomic(), connection.cursor() as cursor:
                    cursor.execute(GUARD, [f"{TABLE}/{tenant}"])
                    cursor.execute(ADD, [tenant, tenant])
            except DatabaseError as error:
                report(tenant, error)
    with connection.cursor() as cursor:
        cursor.execute(ADD, [100, 1])


def with_sqlalchemy() -> None:
    import sqlalchemy

    engine = sqlalchemy.create_engine(f"mysql+pymysql://keeper@127.0.0.1:{PORT}/{DATABASE}")
    with engine.begin() as connection:
        for tenant in TENANTS:
            try:
                with connection.begin_nested():
                    connection.exec_driver_sql(GUARD, (f"{TABLE}/{tenant}",))
                    connection.exec_driver_sql(ADD, (tenant, tenant))
            except sqlalchemy.exc.DBAPIError as error:
                report(tenant, error)
    with engine.begin() as connection:
        connection.exec_driver_sql(ADD, (100, 1))


{"django": with_django, "sqlalchemy": with_sqlalchemy}[ORM]()
