// Package linear judges a run by the answers alone: see package check.
package linear

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"

	"fencepost/scripts/testkit/check"
)

// searchLimit is how long Judge searches for an order of the operations on one lease
// or key. A search that takes longer is a finding.
const searchLimit = time.Minute

// Judge asks porcupine, for each lease and each key, for an order of the operations
// that explains all answers, where each operation happens at an instant between its
// request and its answer. model.go is what a lease and a key are. It trusts no log, no
// Fencepost-Index and no version that a server tells. Of tokens it takes only what is
// promised: those of one lease grow.
//
// The history must be all that was asked of a cluster that began empty and was never
// restored. Left out are stale reads, leases with several slots, and all that package
// replay compares with the log: refusals, conditions, watermarks, queues, transactions
// as a whole, and keys that an admin deletes by prefix.
//
// If there is no order, porcupine's view is saved in dir ("": it is not), and the
// finding names it.
func Judge(h *check.History, dir string) *check.Verdict {
	v := &check.Verdict{Name: "linear"}
	operations := read(h)
	total := 0
	for i, name := range slices.Sorted(maps.Keys(operations)) {
		ops := operations[name]
		slices.SortFunc(ops, func(a, b porcupine.Operation) int { return cmp.Compare(a.Call, b.Call) })
		total += len(ops)
		if porcupine.CheckOperationsTimeout(model, ops, searchLimit) == porcupine.Ok {
			continue
		}
		result, info := porcupine.CheckOperationsVerbose(model, ops, searchLimit) // again, to see how far it gets
		what := "no order explains"
		if result == porcupine.Unknown {
			what = fmt.Sprintf("no verdict within %v on", searchLimit)
		}
		v.Find("%s the %d operations on %s%s%s", what, len(ops), name, firstMisfit(ops, info), saveView(info, dir, i))
	}
	v.Count("%d operations on leases and keys", total)
	return v
}

// firstMisfit names the operation that ended first of those that have no place in the
// longest order that was found. The wrong answer is this one or an earlier one.
func firstMisfit(ops []porcupine.Operation, info porcupine.LinearizationInfo) string {
	var longest []porcupine.Operation
	for _, order := range slices.Concat(info.PartialLinearizationsOperations()...) {
		if len(order) > len(longest) {
			longest = order
		}
	}
	placed := make(map[any]bool, len(longest))
	for _, o := range longest {
		placed[o.Input] = true
	}
	var first porcupine.Operation
	for _, o := range ops {
		if !placed[o.Input] && (first.Input == nil || o.Return < first.Return) {
			first = o
		}
	}
	if first.Input == nil {
		return ""
	}
	return fmt.Sprintf(": after %d of them this does not fit: %v", len(longest), first.Input)
}

func saveView(info porcupine.LinearizationInfo, dir string, number int) string {
	if dir == "" {
		return ""
	}
	path := filepath.Join(dir, fmt.Sprintf("linear-%02d.html", number))
	err := os.MkdirAll(dir, 0o755)
	if err == nil {
		err = porcupine.VisualizePath(model, info, path)
	}
	if err != nil {
		return fmt.Sprintf("; saving its view failed: %v", err)
	}
	return "; view: " + path
}
