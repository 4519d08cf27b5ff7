package display

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"time"

	"fencepost/httpapi/wire"
)

// History prints the output of 'fencepost history': a table of a lease's holders, a table of its refused writes, and
// a line for each gap, which is a period whose records may be missing.
func History(to io.Writer, h *wire.History) error {
	holders := [][]string{{"TOKEN", "HOLDER", "GRANTED", "ENDED", "HELD FOR", "STATE"}}
	for _, holder := range h.Holders {
		holders = append(holders, []string{strconv.FormatUint(holder.Token, 10), holder.Holder, Time(holder.Granted), Time(holder.Ended), between(holder.Granted, holder.Ended), holder.State})
	}
	refused := [][]string{{"REFUSED", "TOKEN", "WRITER", "LEASE", "PRINCIPAL", "KEY", "REASON"}}
	for _, e := range h.Refusals {
		// The cluster leaves out the key if the user may not see it.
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

// section prints rows as a table. If rows has only the header, it prints the message ifEmpty instead.
func section(to io.Writer, rows [][]string, ifEmpty string) error {
	if len(rows) == 1 {
		rows = [][]string{{ifEmpty}}
	}
	return Table(to, rows...)
}

// between formats the duration between two RFC 3339 timestamps. It returns "-" if either is missing or invalid, or if
// the duration is negative.
func between(from, until string) string {
	start, startErr := time.Parse(time.RFC3339, from)
	end, endErr := time.Parse(time.RFC3339, until)
	d := end.Sub(start)
	switch {
	case startErr != nil || endErr != nil || d < 0:
		return "-"
	case d >= time.Minute:
		d = d.Round(time.Second)
	}
	return d.String()
}

// describeGap returns a sentence that says which records may be missing, in which period, and why.
func describeGap(g wire.Gap) string {
	// what and why are "" for a code that these maps lack. The last line then falls back on a general text for what,
	// and on the code itself for why.
	what := map[string]string{wire.MissingHolders: "holders", wire.MissingRefusals: "refused writes"}[g.Missing]
	why := map[string]string{
		wire.GapNotRecorded: "no node that answered has recorded them",
		wire.GapDropped:     "they have given way to newer ones",
		wire.GapLimit:       "they are beyond --limit",
	}[g.Reason]
	// The gap's times, From and Until, may be unknown. The index of its last entry is always known.
	when := fmt.Sprintf("up to index %d", g.ThroughIndex)
	if g.Until != "" {
		when = "until " + Time(g.Until)
	}
	if g.From != "" {
		when = "from " + Time(g.From) + " " + when
	}
	return Printable(fmt.Sprintf("Gap: %s may be missing %s: %s.", cmp.Or(what, "holders and refused writes"), when, cmp.Or(why, g.Reason)))
}
