#!/usr/bin/env bash
# Measures the analysis of an export beside DuckDB: benches/offline.sh [analyze query summary] [--size 1GB] [--runs 5]
#
# Generates an export with tool fields, and asks each program for the records per level, and for the calls, errors and
# duration percentiles per tool. A time counts only if the answer is right. Prints MB per CPU-second (user and system),
# seconds of wall time and peak memory, with one thread and with two. MCPP=PATH measures another build.
exec "$(dirname "$0")/with-duckdb" offline.py "$@"
