# Make targets; 'make help' lists them.
#
#   PG_CONFIG=/path        the server to use. Building and installing default to the pg_config on the PATH
#   PG=15|16|17|18|19|all  the temporary server's version; default: the newest up to 18 that needs no source build.
#                          'all' is 15 to 18, because 19 needs an apt repository that has it, or PG_CONFIG
#   REPLACE=1              let demo, shell, test, stress and bench replace the library that you installed in PG_CONFIG
#   TIER="regress docs"    run only these test tiers
#   ONLY=pattern           run only matching tests, or the named benchmarks (see tests/bench/run --list)
#   ACCEPT=1               accept the test output as expected; review the diff afterwards

PG ?=
PG_CONFIG ?=
TIER ?=
ONLY ?=
ACCEPT ?=
END ?=

# Optional variables for 'make bench':
#   SECONDS=3 ROUNDS=5 CLIENTS=4 ROWS=200000   LONG=1 measures up to ten million records
#   BENCH_OUT=folder       the directory for results and charts; default: target/bench

BENCH = $(if $(SECONDS),--seconds '$(SECONDS)') $(if $(ROUNDS),--rounds '$(ROUNDS)') \
	$(if $(CLIENTS),--clients '$(CLIENTS)') $(if $(ROWS),--rows '$(ROWS)') \
	$(if $(LONG),--long) $(foreach measure,$(ONLY),--only '$(measure)')

# Optional variables for 'make stress'. A failing run prints them, so that you can reproduce it:
#   SECONDS=60 SEED=number FAULTS=all|none|kill,cancel,... EDITION=sql

WHICH = $(if $(PG_CONFIG),--pg-config '$(PG_CONFIG)',$(if $(PG),--pg '$(PG)'))
PYTEST = scripts/pytest.sh $(WHICH) $(if $(value ONLY),--only '$(value ONLY)')

.PHONY: help demo docs generate test lint clients shell bench stress all package install uninstall installcheck deb env image clean

all: package

help:
	@echo 'make                build a release for the pg_config on the PATH, or for PG_CONFIG=/path'
	@echo 'make install        install the extension into that server, under DESTDIR if set'
	@echo 'make uninstall      remove the extension from that server'
	@echo 'make package        same as make; writes the files to target/release'
	@echo 'make deb            build a Debian package'
	@echo 'make env            print the variables with which cargo and cargo-pgrx build for that server'
	@echo 'make image          build the container images with Docker, Podman or Buildah; PG=15|16|17|18|19'
	@echo 'make installcheck   run regression tests on the running server at PGHOST and PGPORT'
	@echo 'make demo           run a demonstration on a temporary server'
	@echo 'make docs           build the manual as a site in target/site/html; needs no Rust or server'
	@echo 'make generate       write the derived files: limits, errors, the SQL edition and the update script'
	@echo 'make test           run the quick tests; TIER=long runs the rest; PG=15|16|17|18|19|all, ONLY=pattern'
	@echo 'make lint           run the linters and type checkers of the extension, the scripts and the packages'
	@echo 'make clients        test drivers in ten languages, installing any missing languages'
	@echo 'make shell          open psql on a temporary server that keeps running; END=1 removes it'
	@echo 'make bench          compare performance with hand-written SQL; SECONDS=, ROUNDS=, LONG=1'
	@echo 'make stress         run random calls under server faults; SECONDS=60, SEED=, FAULTS=kill,cancel, EDITION=sql'
	@echo 'make clean          remove everything that was built or downloaded'

demo:
	@scripts/demo.sh $(WHICH)

docs:
	@scripts/docs.sh

generate:
	@python3 -B scripts/generate

test:
	@$(PYTEST) $(if $(ACCEPT),--accept) --tier '$(or $(TIER),$(if $(value ONLY),,quick))'

lint:
	@$(PYTEST) -m 'lint or lint_scripts or package_lint'

clients:
	@CLIENTS=all $(PYTEST) --tier clients

shell:
	@scripts/shell.sh $(if $(END),--end,$(WHICH))

bench:
	@tests/bench/run $(WHICH) $(BENCH)

stress:
	@STRESS_SECONDS='$(SECONDS)' scripts/pytest.sh $(WHICH) --tier stress --only '^faults$$' -n 0 -s --timeout 0

package install uninstall deb env:
	@scripts/install.sh $@ $(if $(PG_CONFIG),'$(PG_CONFIG)')

image:
	@scripts/image.sh $(if $(PG),'$(PG)')

installcheck:
	@tests/harness/installcheck.sh $(if $(PG_CONFIG),'$(PG_CONFIG)')

clean:
	@scripts/clean.sh
