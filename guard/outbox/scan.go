package outbox

import (
	"context"
	"strconv"
)

// A poll reads at most queriesPerPoll * rowsPerQuery entries of the primary key.
const (
	queriesPerPoll = 32
	rowsPerQuery   = 32
)

// A scan finds the resources that have commands. It walks through the primary key, a part in
// each poll, and each query jumps over the remaining commands of the last resource.
//
// SELECT DISTINCT would be shorter, but whether it reads the whole table depends on the database
// and its statistics.
type scan struct {
	pass  int     // how often it has reached the end of the table
	after *string // the last resource of this pass, or nil at its start
}

// next returns the resources in the next part of the table. A resource may appear several times.
func (s *scan) next(ctx context.Context, o Outbox) ([]string, error) {
	var found []string
	after := s.after
	for range queriesPerPoll {
		batch, err := o.resourcesAfter(ctx, after)
		if err != nil {
			return nil, err
		}
		found = append(found, batch...)
		if len(batch) < rowsPerQuery {
			*s = scan{pass: s.pass + 1}
			return found, nil
		}
		after = &batch[len(batch)-1]
	}
	s.after = after
	return found, nil
}

// resourcesAfter returns the resource of each of the first commands behind a resource.
func (o Outbox) resourcesAfter(ctx context.Context, after *string) ([]string, error) {
	query := "SELECT resource FROM fencepost_outbox"
	var args []any
	if after != nil {
		query += " WHERE resource > ?"
		args = append(args, *after)
	}
	query += " ORDER BY resource LIMIT " + strconv.Itoa(rowsPerQuery)
	return queryStrings(ctx, o.DB.SQL, o.withPlaceholders(query), args...)
}
