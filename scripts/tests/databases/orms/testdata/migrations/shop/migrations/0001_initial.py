from django.db import migrations, models


class Migration(migrations.Migration):
    operations = (
        migrations.CreateModel(
            "Order", [("id", models.AutoField(primary_key=True)), ("state", models.CharField(max_length=20, null=True))]
        ),
        migrations.CreateModel(
            "Line",
            [
                ("id", models.AutoField(primary_key=True)),
                ("tenant", models.IntegerField()),
                ("n", models.IntegerField(null=True)),
            ],
        ),
    )
