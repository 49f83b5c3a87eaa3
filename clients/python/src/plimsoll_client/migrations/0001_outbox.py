"""Creates the outbox table. schema.sql is a copy of what `plimsoll relay --schema` prints."""

from importlib import import_module, resources
from typing import Any

migrations: Any = import_module("django.db.migrations")


def create(_apps: object, editor: Any) -> None:
    # A relay may have made the table, under a role whose objects this one cannot replace.
    if editor.connection.vendor == "postgresql" and "plimsoll_outbox" not in editor.connection.introspection.table_names():
        editor.execute(resources.files(__package__).joinpath("schema.sql").read_text(), params=None)


class Migration(migrations.Migration):  # type: ignore[misc]
    # The way back keeps the table, which may hold committed jobs.
    operations = [migrations.RunPython(create, migrations.RunPython.noop)]
