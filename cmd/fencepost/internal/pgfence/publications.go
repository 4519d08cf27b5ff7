package pgfence

import _ "embed"

// PublicationWarning is SQL to run at the end of a set-up. It warns if a publication, which is a set of tables that
// PostgreSQL's logical replication sends to other databases, includes fencepost's tables. Replication would stop at a
// subscribing database that lacks those tables.
//
//go:embed publications.sql
var PublicationWarning string
