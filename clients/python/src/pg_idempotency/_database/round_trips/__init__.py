"""Saves round trips on the connections of Django and SQLAlchemy, through their hooks for executing a statement."""
