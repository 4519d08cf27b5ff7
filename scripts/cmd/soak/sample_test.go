package main

import (
	"fmt"
	"strings"
	"testing"
)

func TestWhatFailsASoak(t *testing.T) {
	const streamed = "fencepost_stream_operations_total 5\n"
	flat := func(i int) int { return 10*min(i, samples/2) + i%2*15 + 1 }
	for _, tt := range []struct {
		want, metrics string
		mib           func(i int) int
		lost          int64
	}{
		{"<nil>", streamed, flat, 0},
		{"3 requests were refused", streamed + `fencepost_http_request_seconds_count{code="429",method="PUT",route="/v1/kv/{key}"} 3`, flat, 0},
		{"2 leases were lost", streamed, flat, 2},
		{"no operation", "", flat, 0},
		{"memory of n1 grew", streamed, func(i int) int { return 100 + 2*i }, 0},
	} {
		all := make([]sample, samples)
		for i := range all {
			if err := all[i].add(fmt.Sprintf("process_resident_memory_bytes %d\n%s", tt.mib(i)<<20, tt.metrics)); err != nil {
				t.Fatal(err)
			}
		}
		if got := fmt.Sprint(judge(all, all[samples-1], tt.lost)); !strings.Contains(got, tt.want) {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
}
