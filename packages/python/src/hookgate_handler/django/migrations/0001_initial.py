from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = [
        migrations.CreateModel(
            "Guard",
            [
                ("id", models.CharField(primary_key=True, max_length=36, serialize=False)),
                ("value", models.TextField()),
                ("expires_at", models.BigIntegerField(db_index=True)),
            ],
            {"db_table": "hookgate_guards"},
        )
    ]
