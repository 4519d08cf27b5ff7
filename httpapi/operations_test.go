package httpapi

import (
	"slices"
	"testing"

	"fencepost/httpapi/internal/apidocs"
)

func TestEveryOperationIsDescribed(t *testing.T) {
	same := func(o operation, c apidocs.Call) bool { return o.method == c.Method && o.path == c.Path }
	if !slices.EqualFunc(operations(handlers{}), apidocs.Calls(), same) {
		t.Error("apidocs.Calls must have the calls of operations, in the same order")
	}
}

func TestAnIncompleteOperationDoesNotStart(t *testing.T) {
	for part, remove := range map[string]func(*operation){
		"permission": func(o *operation) { o.need = nil },
		"class":      func(o *operation) { o.class = 0 },
		"body":       func(o *operation) { o.body = nil },
	} {
		all := operations(handlers{})
		remove(&all[0])
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("a router was made of an operation without a %s", part)
				}
			}()
			newRouter(newMetrics(""), all)
		}()
	}
}
