//go:build linux

package judge

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

const (
	// forgetsAt is the time on the cluster's clock by which the load has repeated a forgotten request.
	forgetsAt = 15 * time.Minute
	// forgetsAfter is the retention of ten minutes, and the time that outages stop the cluster's clock meanwhile.
	// The state grows until then.
	forgetsAfter = 20 * time.Minute
	// fewestMeasurements make up each of the two periods that are compared.
	fewestMeasurements = 4
	// maxGrowth is by how much the median of the later period may exceed the upper quartile of the earlier one.
	// Garbage collection, snapshots and the clients' connections make all values go up and down.
	maxGrowth = 1.1
)

// Forgetting demands of a run that is long enough that the checks have seen forgotten requests.
func Forgetting(e *Evidence) []*check.Verdict {
	var clock time.Duration
	for _, entry := range Committed(e.Entries) {
		clock = max(clock, time.Duration(entry.Command.GetNowMs())*time.Millisecond)
	}
	if clock < forgetsAt && time.Duration(e.Loaded.To-e.Loaded.From) < 2*forgetsAt {
		return nil
	}
	tokens := make(map[string]uint64) // by Idempotency-Key
	again := 0
	for _, x := range e.History.Exchanges {
		var got wire.Acquired
		if x.Key == "" || x.Status != http.StatusOK || !strings.HasSuffix(x.Path, "/acquire") || json.Unmarshal(x.Answer, &got) != nil {
			continue
		}
		if earlier := tokens[x.Key]; earlier != 0 && earlier != got.Token {
			again++
		}
		tokens[x.Key] = got.Token
	}
	v := &check.Verdict{Name: "the run outlasts the retention"}
	v.Count("%d forgotten acquires were granted again, by "+clock.Round(time.Second).String()+" on the cluster's clock", again)
	v.DemandEvidence()
	return []*check.Verdict{v}
}

// LevelsOff compares the last third of a run with the third before, or shorter periods that
// begin once the cluster forgets. It fails if the run is too short for that.
func LevelsOff(all []testbed.Usage) (verdicts []*check.Verdict) {
	steady := slices.DeleteFunc(slices.Clone(all[len(all)/3:]), func(u testbed.Usage) bool { return u.At < forgetsAfter })
	half := len(steady) / 2
	if half < fewestMeasurements {
		v := &check.Verdict{Name: "the spared node levels off"}
		v.Find("the run is too short to tell: it takes %d measurements after %s, and has %d", 2*fewestMeasurements, forgetsAfter, len(steady))
		return []*check.Verdict{v}
	}
	for _, m := range []struct {
		name string
		of   func(testbed.Usage) float64
	}{
		{"memory (MiB)", func(u testbed.Usage) float64 { return u.MemoryMiB }},
		{"descriptors", func(u testbed.Usage) float64 { return u.Descriptors }},
		{"goroutines", func(u testbed.Usage) float64 { return u.Goroutines }},
		{"data directory (MiB)", func(u testbed.Usage) float64 { return u.DataMiB }},
	} {
		earlier, later := sortedValues(steady[:half], m.of), sortedValues(steady[half:], m.of)
		quartile, median := earlier[len(earlier)*3/4], later[len(later)/2]
		v := &check.Verdict{Name: "the spared node levels off: " + m.name}
		v.Note = fmt.Sprintf("median %.0f and upper quartile %.0f from %s, median %.0f from %s",
			earlier[half/2], quartile, steady[0].At.Round(time.Minute), median, steady[half].At.Round(time.Minute))
		if median > maxGrowth*quartile {
			v.Find("it still grows: %s", v.Note)
		}
		verdicts = append(verdicts, v)
	}
	return verdicts
}

func sortedValues(all []testbed.Usage, of func(testbed.Usage) float64) (values []float64) {
	for _, u := range all {
		values = append(values, of(u))
	}
	slices.Sort(values)
	return values
}
