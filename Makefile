# The words a person needs. Everything is done by tests/run, scripts/demo.sh and tests/harness/;
# here are only their names.
#
#   PG=15|16|17|18|all     which PostgreSQL (18); it is fetched and kept under target/
#   PG_CONFIG=/path        a PostgreSQL of your own instead; the version is taken from it
#   TIER="regress docs"    only these tiers of the tests
#   ONLY=pattern           only the tests whose name, or folder and name, matches; of 'make bench' the
#                          measures: ONLY="replay hot", printed and not kept; tests/bench/run --list
#   ACCEPT=1               what is answered becomes what is expected; read the difference afterwards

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
#   SECONDS=60 SEED=number FAULTS=all|none|kill,cancel,...

# An empty PG_CONFIG means the embedded server.
WHICH = $(if $(PG_CONFIG),--pg-config '$(PG_CONFIG)',$(if $(PG),--pg '$(PG)'))

.PHONY: help demo test clients shell bench stress all package install uninstall installcheck deb clean

help:
	@echo 'make demo                       see it work on a throwaway server (nothing to prepare)'
	@echo 'make test                       the quick tests; TIER=long runs the others; PG=15|16|17|18|all, ONLY=pattern'
	@echo 'make clients                    programs in ten languages, a pooler, HTTP services; installs what is missing'
	@echo 'make shell                      psql on a throwaway server that is kept; END=1 removes it'
	@echo 'make bench                      what it costs, side by side with doing it without; SECONDS=, LONG=1'
	@echo 'make stress                     random calls while the server is killed and changed; SECONDS=60, SEED=, FAULTS=kill,cancel'
	@echo 'make install PG_CONFIG=/path    build a release and install it into that server; uninstall removes it'
	@echo 'make package PG_CONFIG=/path    the same files in a folder under target/, to pack or copy'
	@echo 'make deb PG_CONFIG=/path        a Debian package of them'
	@echo 'make installcheck               regression tests on the running server that PGHOST and PGPORT name'
	@echo 'make clean                      remove what was built and fetched'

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

# What 'pgxn install' and 'pgxn check' call, as with other extensions: without PG_CONFIG= it is the pg_config on PATH.
all: package

package install uninstall deb:
	@scripts/install.sh $@ $(if $(PG_CONFIG),'$(PG_CONFIG)')

installcheck:
	@tests/harness/installcheck.sh $(if $(PG_CONFIG),'$(PG_CONFIG)')

clean:
	@scripts/install.sh clean
