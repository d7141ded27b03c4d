"""A pytest plugin that ends a run with the commands that repeat its failures, and with a line of counts."""

import os
import re
from collections import Counter
from collections.abc import Generator

import pytest
from harness.selection import LONG, chosen_tiers


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput") and not config.option.collectonly and not config.option.help:
        config.pluginmanager.register(Report(config))


class Report:
    def __init__(self, config: pytest.Config) -> None:
        self.config = config
        self.results: dict[str, pytest.TestReport | pytest.CollectReport] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        # A test whose fixture finds a crash in the server's log has failed, even though its own checks passed.
        if report.when == "call" or not report.passed:
            self.results[report.nodeid] = report

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.failed:
            self.results[report.nodeid] = report

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_sessionfinish(self, session: pytest.Session) -> Generator[None, None, None]:
        yield
        write, option = self.config.get_terminal_writer().line, self.config.option
        for report in self.results.values():
            if report.failed and getattr(report, "user_properties", None):
                write(f"To repeat: {self.command(**dict(report.user_properties))}")
        counts = Counter(report.outcome for report in self.results.values())
        if not (option.only or option.keyword or option.markexpr or option.lf or session.exitstatus):
            tiers = {dict(report.user_properties)["tier"] for report in self.results.values()}
            for tier in chosen_tiers(self.config) - tiers:
                write(f"FAILED: the tier {tier} ran nothing")
                counts["failed"] += 1
        if option.tier == "quick":
            write("These were the quick tests. For the linters: make lint. For all other tests: make test TIER=long")
        write(f"{counts['passed']} passed, {counts['failed']} failed, {counts['skipped']} skipped")
        if counts["failed"] or not counts["passed"]:
            session.exitstatus = session.exitstatus or pytest.ExitCode.TESTS_FAILED

    def command(self, tier: str, name: str, major: int | None, seed: str = "") -> str:
        words = ["make test", f"TIER={tier}", f"ONLY='^{re.escape(name)}$'"]
        if seed := seed or os.environ.get("SEED", ""):
            words.append(f"SEED={seed}")
        if self.config.option.pg_config:
            words.append(f"PG_CONFIG={self.config.option.pg_config}")
        elif major:
            # pg_upgrade's target is the newest version of the run.
            words.append(f"PG={self.config.option.pg if tier == 'upgrade' and self.config.option.pg else major}")
        return " ".join(words + ["LONG=1"] * LONG)
