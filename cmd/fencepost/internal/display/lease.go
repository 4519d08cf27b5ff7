package display

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"fencepost/httpapi/wire"
)

// LeaseDetails prints what a list of leases leaves out: the metadata of the holders, and the waiters.
func LeaseDetails(to io.Writer, l *wire.Lease) error {
	holders := [][]string{{"HOLDER", "TOKEN", "METADATA"}}
	for _, h := range l.Holders {
		if len(h.Metadata) > 0 {
			holders = append(holders, []string{h.Holder, fmt.Sprint(h.Token), metadata(h.Metadata)})
		}
	}
	waiters := [][]string{{"PLACE", "WAITER", "TICKET", "SLOTS", "METADATA"}}
	for i, w := range l.Waiters {
		slots := fmt.Sprintf("%d/%d", w.Take, w.Slots) // how many of the lease's slots the waiter wants
		waiters = append(waiters, []string{strconv.Itoa(i + 1), w.Holder, fmt.Sprint(w.Ticket), slots, metadata(w.Metadata)})
	}
	if err := Titled(to, "Holders of "+l.Name+":", holders); err != nil {
		return err
	}
	if err := Titled(to, "Waiting for "+l.Name+":", waiters); err != nil {
		return err
	}
	// The API lists only the first waiters of a long queue, so say how many others there are.
	if shown := uint64(len(l.Waiters)); shown > 0 && l.QueueLength > shown {
		_, err := fmt.Fprintf(to, "and %d more\n", l.QueueLength-shown)
		return err
	}
	return nil
}

// Titled prints a table under a title. It prints nothing if rows has only the header.
func Titled(to io.Writer, title string, rows [][]string) error {
	if len(rows) == 1 {
		return nil
	}
	fmt.Fprintf(to, "\n%s\n", Printable(title))
	return Table(to, rows...)
}

// metadata formats a holder's or waiter's metadata as one table cell, such as "a=1, b=2", sorted by name.
func metadata(pairs map[string]string) string {
	if len(pairs) == 0 {
		return "-"
	}
	var cells []string
	for _, key := range slices.Sorted(maps.Keys(pairs)) {
		cells = append(cells, InCell(key)+"="+InCell(pairs[key]))
	}
	return strings.Join(cells, ", ")
}

// InCell prepares s for a table cell. It quotes s if s has control characters, which would break the table, or ", ",
// which would look like the separator between metadata pairs.
func InCell(s string) string {
	if strings.Contains(s, ", ") || strings.ContainsFunc(s, unicode.IsControl) {
		return strconv.Quote(s)
	}
	return s
}
