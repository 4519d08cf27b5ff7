//go:build linux

package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fencepost/scripts/cmd/chaos/faults"
	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/testkit/check"
)

// maxShown is how many findings are printed of each check.
const maxShown = 3

// text is a verdict in one line.
func text(v *check.Verdict) string {
	if len(v.Findings) == 0 {
		return v.Note
	}
	s := strings.Join(v.Findings[:min(maxShown, len(v.Findings))], "; ")
	if more := len(v.Findings) - maxShown; more > 0 {
		s += fmt.Sprintf("; and %d more", more)
	}
	return s
}

// print writes a line for each check, and says how many passed and failed.
func (r *result) print(name string) (passed, failed int) {
	for _, v := range r.verdicts {
		word := "ok  "
		if len(v.Findings) > 0 {
			word = "FAIL"
			failed++
		} else {
			passed++
		}
		fmt.Printf("%s %s %s: %s\n", word, name, v.Name, text(v))
	}
	fmt.Printf("     %s %d hits, %d operations, %d changes acknowledged; outage: %s\n", name, len(r.hits), r.operations, r.acked, judge.SpreadOf(r.gaps))
	return passed, failed
}

// say tells how it goes, for people.
func (s *settings) say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "chaos: %s "+format+"\n", append([]any{time.Now().Format("15:04:05")}, args...)...)
}

// write writes history and hits down.
func (r *run) write() error {
	f, err := os.Create(filepath.Join(r.dir, "history"))
	if err != nil {
		return err
	}
	if err := errors.Join(r.e.History.Write(f), f.Close()); err != nil {
		return err
	}
	f, err = os.Create(filepath.Join(r.dir, "hits"))
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	e := json.NewEncoder(w)
	for _, h := range r.e.Hits {
		err = errors.Join(err, e.Encode(h))
	}
	return errors.Join(err, w.Flush(), f.Close())
}

// printOutages writes a Markdown table with a row for each nemesis that has results.
func printOutages(w io.Writer, nodes int, plan []*faults.Nemesis, results []*result) {
	fmt.Fprintf(w, "\nOutages with %d nodes. The outage of a hit is its longest time without an acknowledged write.\n\n", nodes)
	fmt.Fprintln(w, "| fault | what happens | hits | median | longest | longest with a healthy majority |")
	fmt.Fprintln(w, "| --- | --- | ---: | ---: | ---: | ---: |")
	for _, n := range plan {
		var all []time.Duration
		var stall time.Duration
		for _, r := range results {
			if r.nemesis == n {
				all, stall = append(all, r.gaps...), max(stall, r.stall)
			}
		}
		if len(all) == 0 {
			continue
		}
		slices.Sort(all)
		s := judge.SpreadOf(all)
		fmt.Fprintf(w, "| %s | %s | %d | %.2f s | %.2f s | %.2f s |\n", n.Name, n.What, len(all), s.Median.Seconds(), s.Max.Seconds(), stall.Seconds())
	}
	fmt.Fprintln(w)
}
