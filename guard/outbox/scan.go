package outbox

import (
	"context"
	"strconv"
)

// A poll is one of the dispatcher's periodic checks for new commands. It reads at most queriesPerPoll * rowsPerQuery
// rows of the outbox.
const (
	queriesPerPoll = 32
	rowsPerQuery   = 32
)

// A scan finds the resources that have commands. It walks through the outbox table in the order of its primary key
// (resource, sequence), a part in each poll. Each query starts after the last resource found, and so skips that
// resource's remaining commands. One walk through the whole table is a pass.
//
// SELECT DISTINCT would be shorter, but whether it reads the whole table depends on the database and its statistics.
type scan struct {
	pass  int     // the number of completed passes
	after *string // the last resource found in this pass, or nil at the start of a pass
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
		if len(batch) < rowsPerQuery { // the end of the table: the next poll starts a new pass
			*s = scan{pass: s.pass + 1}
			return found, nil
		}
		after = &batch[len(batch)-1]
	}
	s.after = after
	return found, nil
}

// resourcesAfter returns the resource names of up to rowsPerQuery commands, one name per command. It starts after
// the resource *after, or at the start of the table if after is nil.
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
