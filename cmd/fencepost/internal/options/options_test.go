package options

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/stream"
)

func TestFillTakesTheCommandLineThenTheEnvironmentThenTheFile(t *testing.T) {
	cmd := &cobra.Command{Use: "fencepost"}
	cmd.SetContext(t.Context())
	var a, b, c, d int
	cmd.Flags().String("config", "", "")
	for name, to := range map[string]*int{"a": &a, "b": &b, "c": &c, "d": &d} {
		Number(cmd.Flags(), to, name, 0, 9, "")
	}
	if err := cmd.ParseFlags([]string{"--a=1", "--config=-"}); err != nil {
		t.Fatal(err)
	}
	t.Setenv("FENCEPOST_A", "2")
	t.Setenv("FENCEPOST_B", "2")
	sources, warnings, err := Fill(cmd, nil, stream.Input{Stdin: strings.NewReader("a: 3\nb: 3\nc: 3\nd:\n")})
	if err != nil || a != 1 || b != 2 || c != 3 {
		t.Fatalf("got %d, %d, %d, %v", a, b, c, err)
	}
	got := append([]string{sources.Of("a"), sources.Of("b"), sources.Of("c")}, warnings...)
	want := []string{"--a", "environment variable FENCEPOST_B", "standard input: line 3: c", "standard input: line 4: d is empty, and counts as left out"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDecimalRefusesOtherNotations(t *testing.T) {
	for _, s := range []string{"020", "0x10", "1_6", "+16", "-1", ""} {
		if n, err := Decimal[int](s); err == nil {
			t.Errorf("%q is read as %d", s, n)
		}
	}
}
