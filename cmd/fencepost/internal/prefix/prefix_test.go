package prefix

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// inSteps is a deletion at a node that answers a dry run with seven keys in each of three steps.
func inSteps(t *testing.T) Deletion {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q wire.DeletePrefixRequest
		if json.NewDecoder(r.Body).Decode(&q) != nil || !q.DryRun {
			http.NotFound(w, r)
			return
		}
		done, _ := strconv.Atoi(q.After)
		step := wire.DeletedPrefix{Count: 7, Bytes: 7, AsOf: 9, DryRun: true}
		for i := range 7 {
			step.Keys = append(step.Keys, wire.MatchedKey{Key: fmt.Sprint("old/", 7*done+i), Version: 1, Bytes: 1})
		}
		if done < 2 {
			step.Next = strconv.Itoa(done + 1)
		}
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(step)
	}))
	t.Cleanup(node.Close)
	c, err := client.New([]string{node.URL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return Deletion{Client: c, Prefix: "old/", Timeout: time.Minute}
}

func TestDryRunsJoinTheirSteps(t *testing.T) {
	d := inSteps(t)
	if r, err := d.Collect(t.Context()); err != nil || len(r.Keys) != 21 || !r.Complete || !strings.HasPrefix(r.String(), "would delete 21 keys") {
		t.Errorf("collected %d keys: %s, %v", len(r.Keys), r, err)
	}
	var list, preview strings.Builder
	if _, err := d.List(t.Context(), &list); err != nil || strings.Count(list.String(), "old/") != 21 || strings.Count(list.String(), "KEY") != 1 {
		t.Errorf("listed %s%v", &list, err)
	}
	if _, err := d.Preview(t.Context(), &preview); err != nil || strings.Count(preview.String(), "old/") != previewKeys || !strings.HasSuffix(preview.String(), "and 11 more\n") {
		t.Errorf("previewed %s%v", &preview, err)
	}
}
