// Package report turns the results of all rounds into Markdown tables of medians and ratios.
package report

import (
	"fmt"
	"slices"
	"strings"

	"fencepost/scripts/peers/load"
)

// missing stands in a cell that has no figure.
const missing = "-"

// A Run holds each contender's results in one scenario, in the order of the rounds. All have the same number.
type Run map[string][]load.Result

// A Row holds the results of one scenario.
type Row struct {
	Callers, Work string
	Runs          []Run // at least one; all have the same contenders
}

// A Table compares each subject with each peer. Both are names of contenders.
type Table struct {
	Title           string
	Figures         []Figure // share a cell, separated by slashes
	Subjects, Peers []string
	Summary         Summary
}

// A Summary is how a cell shows a contender's rounds.
type Summary int

const (
	Median         Summary = iota
	MedianAndRange         // with the lowest and the highest round
	Total                  // for counts, where a median would hide one bad round
)

func (s Summary) format(ofRuns, ofRounds []float64) string {
	switch s {
	case MedianAndRange:
		return fmt.Sprintf("%s (%s to %s)", formatFigure(median(ofRuns)), formatFigure(slices.Min(ofRounds)), formatFigure(slices.Max(ofRounds)))
	case Total:
		return fmt.Sprintf("%.0f", sum(ofRounds))
	}
	return formatFigure(median(ofRuns))
}

// Markdown leaves out the rows that have no subject, and the columns that would be empty. If no row
// is left, it returns the empty string. With ranges, the lowest and highest round follow each ratio.
func (t Table) Markdown(rows []Row, ranges bool) string {
	rows = slices.DeleteFunc(slices.Clone(rows), func(row Row) bool { return !slices.ContainsFunc(t.Subjects, row.has) })
	if len(rows) == 0 {
		return ""
	}
	columns := t.columns(rows, ranges)
	var headings []string
	for _, c := range columns {
		headings = append(headings, c.heading)
	}
	text := "## " + t.Title + "\n\n" + line(headings) + line(slices.Repeat([]string{"---"}, len(columns)))
	for _, row := range rows {
		var cells []string
		for _, c := range columns {
			cells = append(cells, c.cell(row))
		}
		text += line(cells)
	}
	return text
}

type column struct {
	heading string
	cell    func(Row) string
}

func (t Table) columns(rows []Row, ranges bool) []column {
	columns := []column{
		{"callers", func(row Row) string { return row.Callers }},
		{"work", func(row Row) string { return row.Work }},
	}
	subjects := measured(t.Subjects, rows)
	peers := measured(t.Peers, rows)
	for _, name := range slices.Concat(subjects, peers) {
		columns = append(columns, column{name, func(row Row) string { return t.figureCell(row, name) }})
	}
	for _, subject := range subjects {
		for _, peer := range peers {
			cell := func(row Row) string { return t.ratioCell(row, subject, peer, ranges) }
			columns = append(columns, column{subject + " ÷ " + peer, cell})
		}
	}
	return columns
}

func (t Table) figureCell(row Row, name string) string {
	if !row.has(name) {
		return missing
	}
	var parts []string
	for _, figure := range t.Figures {
		var medians, all []float64
		for _, run := range row.Runs {
			values := figure.ofEach(run[name])
			medians = append(medians, median(values))
			all = append(all, values...)
		}
		parts = append(parts, t.Summary.format(medians, all))
	}
	return strings.Join(parts, " / ")
}

func (t Table) ratioCell(row Row, subject, peer string, ranges bool) string {
	if !row.has(subject) || !row.has(peer) {
		return missing
	}
	var parts []string
	for _, figure := range t.Figures {
		var medians, all []float64
		for _, run := range row.Runs {
			quotients := ratios(figure.ofEach(run[subject]), figure.ofEach(run[peer]))
			if len(quotients) > 0 {
				medians = append(medians, median(quotients))
				all = append(all, quotients...)
			}
		}
		parts = append(parts, formatRatios(medians, all, ranges))
	}
	return strings.Join(parts, " / ")
}

func formatRatios(ofRuns, ofRounds []float64, ranges bool) string {
	switch {
	case len(ofRuns) == 0:
		return missing
	case ranges:
		return fmt.Sprintf("%.2f (%.2f to %.2f)", median(ofRuns), slices.Min(ofRounds), slices.Max(ofRounds))
	}
	return fmt.Sprintf("%.2f", median(ofRuns))
}

// measured returns the names that have results in any row.
func measured(names []string, rows []Row) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return !slices.ContainsFunc(rows, func(row Row) bool { return row.has(name) })
	})
}

func (r Row) has(name string) bool { return len(r.Runs[0][name]) > 0 }

func line(cells []string) string { return "| " + strings.Join(cells, " | ") + " |\n" }
