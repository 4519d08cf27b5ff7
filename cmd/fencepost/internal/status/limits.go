package status

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/wire"
)

// needsAttention says that a cluster is not OK even if all its nodes are up.
func needsAttention(s *wire.Cluster) bool {
	return len(s.RejectedFiles) > 0 || slices.ContainsFunc(s.Limits, func(l wire.Limit) bool { return l.Full })
}

// statusWarnings has a line for each rejected file, and for each limit that is full or nearly so.
func statusWarnings(s *wire.Cluster) (lines []string) {
	for _, f := range s.RejectedFiles {
		files := map[string]string{
			"permissions": "--auth-file, so revoked tokens may still work",
			"http":        "--tls-cert, --tls-key, --tls-ca or --tls-client-ca, and keeps the old ones",
			"raft":        "--raft-tls-cert, --raft-tls-key or --raft-tls-ca, and keeps the old ones",
		}
		lines = append(lines, fmt.Sprintf("REJECTED FILE: %s cannot reload its %s: %s", f.Node, cmp.Or(files[f.Use], f.Use), cmp.Or(f.Reason, "its log says why")))
	}
	for _, l := range fullestLimits(s) {
		state := "FULL"
		if !l.Full {
			state = "NEARLY FULL"
		}
		by := ""
		if l.By != "" {
			by = fmt.Sprintf(" by %q", l.By)
		}
		if l.Remedy != "" {
			lines = append(lines, fmt.Sprintf("%s: --%s on %s: %s of %s used%s. %s.", state, l.Name, l.Node, amount(l.Used, l.Unit), amount(l.Max, l.Unit), by, l.Remedy))
		}
	}
	return lines
}

// fullestLimits has each limit once, for the node where it is fullest.
func fullestLimits(s *wire.Cluster) (list []wire.Limit) {
	for _, l := range s.Limits {
		switch i := slices.IndexFunc(list, func(o wire.Limit) bool { return o.Name == l.Name }); {
		case i < 0:
			list = append(list, l)
		case l.Full && !list[i].Full, l.Full == list[i].Full && usedPercent(l) > usedPercent(list[i]):
			list[i] = l
		}
	}
	return list
}

func usedPercent(l wire.Limit) float64 { return 100 * float64(l.Used) / float64(max(l.Max, 1)) }

func amount(n uint64, unit string) string {
	switch {
	case unit != "bytes":
		return fmt.Sprint(n)
	case n < 1<<20:
		return fmt.Sprintf("%d B", n)
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", float64(n)/(1<<20)), ".0") + " MiB"
}

func printLimits(w io.Writer, s *wire.Cluster) error {
	if len(s.Limits) == 0 { // older nodes report none
		return nil
	}
	rows := [][]string{{"LIMIT", "USED", "REFUSES AT", "USE%"}}
	for _, l := range fullestLimits(s) {
		rows = append(rows, []string{"--" + l.Name, amount(l.Used, l.Unit), amount(l.Max, l.Unit), fmt.Sprintf("%d%%", int(usedPercent(l)))})
	}
	fmt.Fprintln(w)
	return display.Table(w, rows...)
}
