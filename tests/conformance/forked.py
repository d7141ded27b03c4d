"""Starts Python programs from a process that has imported the frameworks, which is most of a probe's start-up time."""

import gc
import multiprocessing
import os
import runpy
import sys

# Gunicorn is missing because it reads the working directory when it is imported.
LIBRARIES = """asyncpg django.core.handlers.wsgi django.db.models fastapi flask flask_sqlalchemy psycopg pytest requests
               sqlalchemy.dialects.postgresql sqlalchemy.ext.asyncio uvicorn"""
CONTEXT = multiprocessing.get_context("forkserver")
CONTEXT.set_forkserver_preload(LIBRARIES.split())


def run(arguments, folder, environment, log):
    os.setpgid(0, 0)
    gc.freeze()  # A collection would copy every page that is shared with the parent.
    output = os.open(log, os.O_WRONLY | os.O_APPEND)
    for stream in (1, 2):
        os.dup2(output, stream)
    os.chdir(folder)
    os.environ.update(environment)
    sys.argv = arguments
    runpy.run_module(arguments[0], run_name="__main__")


class Forked:
    """Like subprocess.Popen for `python -m ARGUMENTS` in a new process group. `log` is the output's path."""

    def __init__(self, arguments, folder, environment, log):
        process = CONTEXT.Process(target=run, args=[arguments, folder, environment, log])
        process.start()
        self.pid, self.kill, self.wait, self.poll = process.pid, process.kill, process.join, lambda: process.exitcode
