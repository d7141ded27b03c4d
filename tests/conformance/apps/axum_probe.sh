#!/usr/bin/env bash
# axum_programs in tests/conformance/environment.sh builds the program and sets the variable.
exec "${AXUM_PROGRAMS:?}/axum-probe"
