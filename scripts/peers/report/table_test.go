package report

import (
	"testing"
	"time"

	"fencepost/scripts/peers/load"
)

func rates(perSecond ...float64) []load.Result {
	var rounds []load.Result
	for _, rate := range perSecond {
		rounds = append(rounds, load.Result{PerSecond: rate})
	}
	return rounds
}

func wantText(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

// The quotient of the medians would be 2.
func TestRatioIsTheMedianOfTheRoundsRatios(t *testing.T) {
	table := Table{Title: "Speed", Figures: []Figure{PerSecond}, Subjects: []string{"a"}, Peers: []string{"b"}}
	rows := []Row{{"1 client", "write", []Run{{"a": rates(300, 2000, 9000), "b": rates(100, 4000, 1000)}}}}

	wantText(t, table.Markdown(rows, true), `## Speed

| callers | work | a | b | a ÷ b |
| --- | --- | --- | --- | --- |
| 1 client | write | 2,000 | 1,000 | 3.00 (0.50 to 9.00) |
`)
}

// The median of all nine rounds would be 3.
func TestCellIsTheMedianOfTheRunsMedians(t *testing.T) {
	table := Table{Title: "Speed", Figures: []Figure{PerSecond}, Subjects: []string{"a"}, Peers: []string{"b"}}
	rows := []Row{{"1 client", "write", []Run{
		{"a": rates(1, 1, 9), "b": rates(1, 1, 1)},
		{"a": rates(2, 2, 9), "b": rates(1, 1, 1)},
		{"a": rates(3, 4, 5), "b": rates(1, 1, 1)},
	}}}

	wantText(t, table.Markdown(rows, true), `## Speed

| callers | work | a | b | a ÷ b |
| --- | --- | --- | --- | --- |
| 1 client | write | 2.00 | 1.00 | 2.00 (1.00 to 9.00) |
`)
}

func TestWhatWasNotMeasuredIsLeftOut(t *testing.T) {
	table := Table{Title: "Speed", Figures: []Figure{PerSecond}, Subjects: []string{"a"}, Peers: []string{"b", "never"}}
	rows := []Row{
		{"both", "write", []Run{{"a": rates(200), "b": rates(100)}}},
		{"no peer", "write", []Run{{"a": rates(200)}}},
		{"no subject", "write", []Run{{"b": rates(100)}}},
	}

	wantText(t, table.Markdown(rows, false), `## Speed

| callers | work | a | b | a ÷ b |
| --- | --- | --- | --- | --- |
| both | write | 200 | 100 | 2.00 |
| no peer | write | 200 | - | - |
`)
	wantText(t, table.Markdown(rows[2:], false), "")
}

func TestFiguresShareACellAndZeroGivesNoRatio(t *testing.T) {
	table := Table{Title: "Time", Figures: []Figure{P99Millis, ServerMicros}, Subjects: []string{"a"}, Peers: []string{"b"}}
	rows := []Row{{"1 client", "read", []Run{{
		"a": {{P99: 1500 * time.Microsecond, ServerCPU: 63 * time.Microsecond}},
		"b": {{P99: 3 * time.Millisecond}},
	}}}}

	wantText(t, table.Markdown(rows, false), `## Time

| callers | work | a | b | a ÷ b |
| --- | --- | --- | --- | --- |
| 1 client | read | 1.50 / 63.0 | 3.00 / 0.00 | 0.50 / - |
`)
}

func TestMedianOfAnEvenNumberOfRounds(t *testing.T) {
	if got := median([]float64{9, 1, 4, 2}); got != 3 {
		t.Errorf("got %v, want 3", got)
	}
}

func TestFiguresHaveThreeSignificantDigits(t *testing.T) {
	for value, want := range map[float64]string{
		0.784: "0.78", 9.999: "10.0", 14.54: "14.5", 99.99: "100", 520.4: "520", 999.9: "1,000", 19_249: "19,200", 1_234_567: "1,230,000",
	} {
		if got := formatFigure(value); got != want {
			t.Errorf("%v: got %s, want %s", value, got, want)
		}
	}
}

func TestRangeAndTotalShowOneBadRound(t *testing.T) {
	row := Row{Runs: []Run{{"a": {{}, {Failures: 7}, {}}}, {"a": {{Failures: 1}, {}, {}}}}}
	for summary, want := range map[Summary]string{MedianAndRange: "0.00 (0.00 to 7.00)", Total: "8"} {
		table := Table{Figures: []Figure{Failures}, Summary: summary}
		wantText(t, table.figureCell(row, "a"), want)
	}
}
