"""Gunicorn reads this file from its working directory. Both limits must exceed the longest request."""

graceful_timeout = 60  # After SIGTERM, workers are killed this many seconds later.
timeout = 60  # A worker without threads is killed if a request takes longer.
