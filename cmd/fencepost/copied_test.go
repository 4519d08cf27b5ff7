package main

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/httpapi/wire"
)

func explained(cmd *cobra.Command, err error) string {
	var b strings.Builder
	exit.Explain(&b, cmd, err)
	return b.String()
}

// A real shell reads the advice, from its first flag to the end, as the key and name that were meant.
func TestP11_CopiedAdviceSurvivesTheShell(t *testing.T) {
	t.Parallel()
	for _, word := range []string{"KEY", "a b", "it's", `$HOME"\`, "*", "~", "-x", "a;b", "#a", "end:", "zwölf", "a\u200db", "%s\u202e'", "\ufffd"} {
		cmd := newMoveCommand(&environment{})
		if err := cmd.Flags().Lookup("from").Value.Set(word); err != nil {
			t.Fatal(err)
		}
		text := explained(cmd, &client.OutcomeError{Unknown: true, Key: word})
		got, err := exec.CommandContext(t.Context(), "sh", "-c", "printf '<%s>' "+text[strings.Index(text, "--idem"):]).Output()
		if want := "<--idempotency-key><" + word + "><--from><" + word + ">"; err != nil || string(got) != want {
			t.Errorf("the shell read %q (%v), want %q, from:\n%s", got, err, want, text)
		}
	}
}

func TestNoPunctuationIsGluedToAdvice(t *testing.T) {
	t.Parallel()
	problems := []wire.Problem{
		{Code: wire.CodeInvalidRequest, Field: wire.FieldConfirmJump}, {Code: wire.CodeInvalidRequest, Field: wire.HeaderFencingGuard},
		{Code: wire.CodeLeaseLost, Reason: wire.ReasonWrongLease}, {Code: wire.CodeWrongLease, Key: "k", Lease: "l"},
	}
	for _, codes := range classifiedCodes(t) {
		for code := range codes {
			problems = append(problems, wire.Problem{Code: code})
		}
	}
	glued := regexp.MustCompile(`(--[a-z-]+( [\w.-]*\w)?|FENCEPOST_\w+|http://leader:7001)[.,:;?)](\W|$)`)
	for _, p := range problems {
		p.Detail = "send it to http://leader:7001"
		text := explained(newAcquireCommand(&environment{}), errorsOfChanges(t, p)[0])
		if found := glued.FindString(text); found != "" {
			t.Errorf("%q does not work as copied:\n%s", found, text)
		}
	}
}
