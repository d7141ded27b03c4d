# Make targets; 'make help' lists them.
#
#   PG_CONFIG=/path        the server to use. Building and installing default to the pg_config on the PATH
#   PG=15|16|17|18|all     the throwaway server's version; default: the newest that needs no source build
#   TIER="regress docs"    run only these test tiers
#   ONLY=pattern           run only matching tests, or for 'make bench' these measures (tests/bench/run --list)
#   ACCEPT=1               accept the test output as expected; review the diff afterwards

PG ?=
PG_CONFIG ?=
TIER ?=
ONLY ?=
ACCEPT ?=
END ?=

# For 'make bench', each with a default of its own:
#   SECONDS=3 ROUNDS=5 CLIENTS=4 ROWS=200000   LONG=1 measures up to ten million records
#   BENCH_OUT=folder       where the table and the chart go, instead of target/bench

BENCH = $(if $(SECONDS),--seconds '$(SECONDS)') $(if $(ROUNDS),--rounds '$(ROUNDS)') \
	$(if $(CLIENTS),--clients '$(CLIENTS)') $(if $(ROWS),--rows '$(ROWS)') \
	$(if $(LONG),--long) $(foreach measure,$(ONLY),--only '$(measure)')

# For 'make stress', which prints them with a failure, so that it runs again:
#   SECONDS=60 SEED=number FAULTS=all|none|kill,cancel,... EDITION=sql

WHICH = $(if $(PG_CONFIG),--pg-config '$(PG_CONFIG)',$(if $(PG),--pg '$(PG)'))

.PHONY: help demo test clients shell bench stress all package install uninstall installcheck deb clean

all: package

help:
	@echo 'make                build a release for the pg_config on the PATH, or for PG_CONFIG=/path'
	@echo 'make install        install it into that server; DESTDIR='
	@echo 'make uninstall      remove it from that server'
	@echo 'make package        the same as make: the files are in target/release'
	@echo 'make deb            build a Debian package'
	@echo 'make installcheck   run regression tests on the running server at PGHOST and PGPORT'
	@echo 'make demo           show the extension on a throwaway server'
	@echo 'make test           run the quick tests; TIER=long runs the rest; PG=15|16|17|18|all, ONLY=pattern'
	@echo 'make clients        test drivers in ten languages, installing those that are missing'
	@echo 'make shell          open psql on a throwaway server that keeps running; END=1 removes it'
	@echo 'make bench          measure against hand-written SQL; SECONDS=, ROUNDS=, LONG=1'
	@echo 'make stress         run random calls under server faults; SECONDS=60, SEED=, FAULTS=kill,cancel, EDITION=sql'
	@echo 'make clean          remove everything that was built or downloaded'

demo:
	@scripts/demo.sh $(WHICH)

test:
	@tests/run $(WHICH) $(if $(ONLY),--only '$(value ONLY)') $(if $(ACCEPT),--accept) $(TIER)

clients:
	@CLIENTS=all tests/run $(WHICH) $(if $(ONLY),--only '$(value ONLY)') clients

shell:
	@scripts/shell.sh $(if $(END),--end,$(WHICH))

bench:
	@tests/bench/run $(WHICH) $(BENCH)

stress:
	@STRESS_SHOWN=1 STRESS_SECONDS='$(SECONDS)' SEED='$(SEED)' FAULTS='$(FAULTS)' tests/run $(WHICH) --only '^faults$$' stress

package install uninstall deb:
	@scripts/install.sh $@ $(if $(PG_CONFIG),'$(PG_CONFIG)')

installcheck:
	@tests/harness/installcheck.sh $(if $(PG_CONFIG),'$(PG_CONFIG)')

clean:
	@scripts/clean.sh
