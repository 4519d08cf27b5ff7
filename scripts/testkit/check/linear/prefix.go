package linear

import (
	"encoding/json"
	"maps"
	"strings"

	"github.com/anishathalye/porcupine"

	"fencepost/httpapi/wire"
)

// leaveOutDeletedPrefixes drops the keys that a deletion by prefix may have deleted. Its answer names
// no keys, and which it deletes depends on versions, which this judge doesn't trust.
func (r *reader) leaveOutDeletedPrefixes(requests []*request) {
	for _, q := range requests {
		var asked wire.DeletePrefixRequest
		if q.verb != "POST /v1/delete-prefix" || json.Unmarshal(q.Body, &asked) != nil || asked.DryRun || asked.Prefix == "" {
			continue
		}
		maps.DeleteFunc(r.operations, func(of string, _ []porcupine.Operation) bool {
			return strings.HasPrefix(of, "key "+asked.Prefix)
		})
	}
}
