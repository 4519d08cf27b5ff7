from typing import Any

from django.db import migrations, models


def add_line(apps: Any, _schema_editor: Any) -> None:
    apps.get_model("shop", "Line").objects.create(tenant=9, n=2)


class Migration(migrations.Migration):
    dependencies = (("shop", "0002_not_null"),)
    operations = (
        migrations.AlterField("Line", "n", models.IntegerField(default=1)),
        migrations.AlterField("Line", "tenant", models.BigIntegerField()),
        migrations.RunPython(add_line),
        migrations.CreateModel("Refund", [("id", models.AutoField(primary_key=True))]),
    )
