"""For Django: with "plimsoll_client" in INSTALLED_APPS, each database in PostgreSQL gets the outbox table."""
