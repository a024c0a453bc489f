"""Creates the tables with SQL, so that their defaults are in the database, and existing ones are adopted."""

from django.db import migrations, models
from django.db.backends.base.schema import BaseDatabaseSchemaEditor

from message_hub._schema import statements


def create_tables(_apps: object, editor: BaseDatabaseSchemaEditor) -> None:
    existing = editor.connection.introspection.table_names()
    for name, table in statements(editor.connection.vendor).items():
        if name not in existing:
            for statement in table:
                editor.execute(statement)


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.SeparateDatabaseAndState(
            # The reverse keeps the tables, which may be older than this migration.
            database_operations=[migrations.RunPython(create_tables, migrations.RunPython.noop)],
            state_operations=[
                migrations.CreateModel(
                    name="OutgoingMessage",
                    fields=[
                        ("id", models.BigAutoField(primary_key=True, serialize=False)),
                        ("message", models.TextField()),
                    ],
                    options={"db_table": "hub_outgoing", "default_permissions": ()},
                )
            ],
        ),
    )
