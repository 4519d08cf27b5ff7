#!/bin/sh
# Writes in auto-commit, and with COPY in a transaction.
for _ in $(seq 10000); do
  printf '%s\n' "$WRITE;" 'BEGIN;' "COPY $TABLE FROM STDIN;" "$FENCEPOST_TOKEN" '\.' '\! sleep 0.02' 'COMMIT;' '\! sleep 0.02'
done | psql -Xq -v ON_ERROR_STOP=1
