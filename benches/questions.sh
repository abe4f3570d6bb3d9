#!/usr/bin/env bash
# Measures everyday questions on an application's JSON log: benches/questions.sh [NAME…] [--records 800000] [--runs 5]
#
# Generates nested records, also as gzip and as Docker's log file. Each question goes to `mcpp query` and to DuckDB, whose
# answers must agree; each filter goes to `mcpp logs` and to ripgrep, if that is installed. DuckDB is told the columns, and its
# time excludes its start. MCPP=PATH measures another build.
exec "$(dirname "$0")/with-duckdb" questions.py "$@"
