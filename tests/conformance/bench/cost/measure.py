"""Compares each call of the packages with the same statements by hand, and prints Markdown tables."""

import argparse
import os
import time
import uuid
from collections import deque
from contextlib import ExitStack, closing, contextmanager
from functools import cache
from itertools import product
from pathlib import Path
from statistics import median

import psycopg
import shapes
from processes import Application, Worker
from support import proxy

FUNCTIONS, MODES = ["consume", "once", "attempt", "record"], ["transaction_mode", "attempt_mode"]
# The calls of each language's worker, and of each framework's application. "record" is attempt with that callback.
CALLS = {"python": [*FUNCTIONS, "fingerprint"], "typescript": FUNCTIONS, "rust": FUNCTIONS[:2] + FUNCTIONS[3:]}
CALLS |= dict.fromkeys(["fastapi", "django", "express", "axum"], MODES)
BY_HAND, PACKAGE = "by hand", "package"
SMALL, LARGE, TURNS = 1000, 1_000_000, 10
# Batches of 50 calls of each kind. V8 optimizes a function only after thousands of calls, and again for a new path.
WARM_UP = {"typescript": 120, "express": 120}
request = cache(shapes.request)


def variants():
    """Returns the environment of each process that takes part in a comparison."""
    installed = {"AXUM_PROGRAMS": os.environ.get("AXUM_PROGRAMS", "")}
    result = {BY_HAND: installed | {"BY_HAND": "1"}, PACKAGE: installed}
    if other := options.baseline and options.baseline.resolve():
        result["baseline"] = {
            "PYTHONPATH": f"{other}/clients/python/src:{os.environ['PYTHONPATH']}",
            "PACKAGE": f"{other}/clients/typescript",
            "AXUM_PROGRAMS": f"{other}/target/rust/release",
        }
    return result


@contextmanager
def start(target, call, environment):
    with closing((Application if call in MODES else Worker)(target, CALL=call, **environment)) as process:
        process.load(request("rows", 200))
        yield process


def prepare_keys(process, kind, count):
    """Returns `count` new keys, or as many copies of a used one."""
    keys = [uuid.uuid4().hex for _ in range(count if kind == "first" else 1)]
    if kind == "first":
        return keys
    assert process.call(keys) == 1
    return keys * count


def compare(processes, kind, body):
    """Returns each process's CPU seconds per call, and its peak memory, for each round.

    A round has several short turns in a rotating order, because a shared processor's speed changes within a second.
    """
    calls = max(1, options.calls_per_round * 4000 // (4000 + len(body)))
    turns = min(calls, TURNS)
    count, used, results, names = calls // turns, {}, {name: [] for name in processes}, deque(processes)
    for name, process in processes.items():
        process.load(body)
        used[name] = prepare_keys(process, "replay", count)
    for _ in range(options.rounds):
        before = settled_cpu_seconds(processes)
        for process in processes.values():
            process.reset_peak_memory()
        for _ in range(turns):
            for name in names:
                keys = used[name] if kind == "replay" else prepare_keys(processes[name], kind, count)
                assert processes[name].call(keys) == (count if kind == "first" else 0)
            names.rotate()
        for name, seconds in settled_cpu_seconds(processes).items():
            results[name].append(((seconds - before[name]) / turns / count, processes[name].peak_bytes()))
    return results


def settled_cpu_seconds(processes):
    """Includes the work that follows a response, such as a COMMIT in the background, or freeing the request."""
    time.sleep(0.03)
    return {name: process.cpu_seconds() for name, process in processes.items()}


def round_trips(target, call, environment):
    """Yields the count for each kind of call. "1+1" means that the caller does not wait for the second round trip."""
    trips, address = [], f"{os.environ['PGHOST']}/.s.PGSQL.{os.environ['PGPORT']}"
    with (
        proxy(address, delay=0.01, on_round_trip=trips.append) as relay,
        start(target, call, environment | {"PGHOST": "127.0.0.1", "PGPORT": str(relay.port)}) as process,
    ):
        # Drivers open their connections and prepare their statements during the first calls.
        process.call(prepare_keys(process, "first", 7))
        for kind in kinds(call):
            keys = prepare_keys(process, kind, 1)
            time.sleep(0.1)
            trips.clear()
            process.call(keys)
            awaited = len(trips)
            time.sleep(0.1)
            yield f"{awaited}+{len(trips) - awaited}".removesuffix("+0")


def kinds(call):
    return ["first"] if call == "fingerprint" else ["first", "replay"]


def ratios(results, metric):
    """Formats the median and the range of the rounds' ratios to the hand-written code, for each other variant."""
    for name in packages:
        values = [own[metric] / base[metric] for own, base in zip(results[name], results[BY_HAND], strict=True)]
        yield f"{median(values):.2f} ({min(values):.2f} - {max(values):.2f})"


def print_row(*cells):
    print("|", " | ".join(cells), "|", flush=True)


def print_header(*cells):
    print(f"\n| {' | '.join(cells)} |\n{'|---' * len(cells)}|")


def print_costs(target, call, requests, warm_up):
    """Measures each size and shape of `requests` in one set of processes."""
    with ExitStack() as running:
        processes = {name: running.enter_context(start(target, call, it)) for name, it in variants().items()}
        # The warm-up takes turns too, because a Node.js process that has been idle is slower for a long time.
        for _, process, kind in product(range(warm_up), processes.values(), kinds(call)):
            process.call(prepare_keys(process, kind, 50))
        for (size, shape), kind in product(requests, kinds(call)):
            results = compare(processes, kind, request(shape, size))
            seconds, peak = map(median, zip(*results[BY_HAND], strict=True))
            cells = [f"{seconds * 1e6:,.0f}", *ratios(results, 0), f"{peak / 1e6:.0f}", *ratios(results, 1)]
            print_row(target, call, f"{size:,}", shape, kind, *cells)
    with psycopg.connect() as connection:
        connection.execute("TRUNCATE idempotency.idempotency_record, idempotency.idempotency_attempt_history")


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--rounds", type=int, default=5)
parser.add_argument("--calls-per-round", type=int, default=200, help="fewer for large requests")
parser.add_argument("--targets", nargs="+", choices=CALLS, default=list(CALLS))
parser.add_argument("--calls", nargs="+", choices=CALLS["python"] + MODES, default=CALLS["python"] + MODES)
parser.add_argument("--sizes", nargs="+", type=int, default=[200, 100_000, 8_000_000], help="bytes per request")
parser.add_argument("--shapes", nargs="+", choices=shapes.SHAPES, default=list(shapes.SHAPES))
parser.add_argument("--baseline", type=Path, help="a checkout of another release with built packages, to compare with")
options = parser.parse_args()
packages = list(variants())[1:]
selected = [(target, call) for target in options.targets for call in CALLS[target] if call in options.calls]

print(f"Median and range of {options.rounds} rounds. The packages' columns are relative to the hand-written code.")
cpu, memory = ([f"{metric}, {name}" for name in packages] for metric in ("CPU", "Memory"))
print_header("Target", "Call", "Bytes", "Shape", "Kind", "CPU by hand, µs", *cpu, "Memory by hand, MB", *memory)
requests = [(size, shape) for size in sorted(options.sizes) for shape in options.shapes[: 1 if size < SMALL else None]]
for target, call in selected:
    if smaller := [(size, shape) for size, shape in requests if size < LARGE]:
        print_costs(target, call, smaller, WARM_UP.get(target, 1))
    # A process keeps some of a large request's memory, which would count for the next shape.
    for each in requests[len(smaller) :]:
        print_costs(target, call, [each], warm_up=1)
print_header("Target", "Call", *(f"Round trips, {name}: first call, replay" for name in variants()))
for target, call in selected:
    if call != "fingerprint":
        print_row(target, call, *(", ".join(round_trips(target, call, it)) for it in variants().values()))
