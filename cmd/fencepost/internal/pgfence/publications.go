package pgfence

import _ "embed"

// PublicationWarning is SQL for the end of a set-up. It warns if our tables can stop logical replication.
//
//go:embed publications.sql
var PublicationWarning string
