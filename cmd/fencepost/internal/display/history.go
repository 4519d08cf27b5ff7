package display

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"time"

	"fencepost/httpapi/wire"
)

// History prints the holders and refused writes of a lease, and what may be missing.
func History(to io.Writer, h *wire.History) error {
	holders := [][]string{{"TOKEN", "HOLDER", "GRANTED", "ENDED", "HELD FOR", "STATE"}}
	for _, t := range h.Holders {
		holders = append(holders, []string{strconv.FormatUint(t.Token, 10), t.Holder, Time(t.Granted), Time(t.Ended), between(t.Granted, t.Ended), t.State})
	}
	refused := [][]string{{"REFUSED", "TOKEN", "WRITER", "LEASE", "PRINCIPAL", "KEY", "REASON"}}
	for _, e := range h.Refusals {
		refused = append(refused, []string{
			Time(e.Time), strconv.FormatUint(e.Token, 10), cmp.Or(e.Holder, "-"), cmp.Or(e.WriterLease, "-"), cmp.Or(e.Principal, "-"), cmp.Or(e.Key, "(not permitted)"), whyRefused(&e),
		})
	}
	if err := section(to, holders, "No holder is on record."); err != nil {
		return err
	}
	fmt.Fprintln(to)
	if err := section(to, refused, "No refused write is on record."); err != nil {
		return err
	}
	for i, g := range h.Gaps {
		if i == 0 {
			fmt.Fprintln(to)
		}
		if _, err := fmt.Fprintln(to, describeGap(g)); err != nil {
			return err
		}
	}
	return nil
}

func section(to io.Writer, rows [][]string, empty string) error {
	if len(rows) == 1 {
		rows = [][]string{{empty}}
	}
	return Table(to, rows...)
}

func between(from, until string) string {
	a, errA := time.Parse(time.RFC3339, from)
	b, errB := time.Parse(time.RFC3339, until)
	d := b.Sub(a)
	switch {
	case errA != nil || errB != nil || d < 0:
		return "-"
	case d >= time.Minute:
		d = d.Round(time.Second)
	}
	return d.String()
}

func describeGap(g wire.Gap) string {
	what := map[string]string{wire.MissingHolders: "holders", wire.MissingRefusals: "refused writes"}[g.Missing]
	why := map[string]string{
		wire.GapNotRecorded: "no node that answered has recorded them",
		wire.GapDropped:     "they have given way to newer ones",
		wire.GapLimit:       "they are beyond --limit",
	}[g.Reason]
	when := fmt.Sprintf("up to index %d", g.ThroughIndex)
	if g.Until != "" {
		when = "until " + Time(g.Until)
	}
	if g.From != "" {
		when = "from " + Time(g.From) + " " + when
	}
	return Printable(fmt.Sprintf("Gap: %s may be missing %s: %s.", cmp.Or(what, "holders and refused writes"), when, cmp.Or(why, g.Reason)))
}
