from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("shop", "0001_initial"),)
    operations = (migrations.AlterField("Order", "state", models.CharField(max_length=20, default="new")),)
