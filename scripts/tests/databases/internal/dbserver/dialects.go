package dbserver

import "fencepost/guard"

// The sets of dialects that a test can be about.
var (
	All      = guard.Dialects()
	Servers  = []guard.Dialect{guard.Postgres, guard.MariaDB, guard.MySQL}
	Postgres = []guard.Dialect{guard.Postgres}
	InnoDB   = []guard.Dialect{guard.MariaDB, guard.MySQL}
)
