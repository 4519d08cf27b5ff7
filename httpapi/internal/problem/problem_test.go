package problem

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

func TestP10_OnlyAMutationIsUnknown(t *testing.T) {
	err := fmt.Errorf("proposing: %w", context.DeadlineExceeded)
	for mutation, want := range map[bool]wire.Code{true: wire.CodeOutcomeUnknown, false: wire.CodeOverloaded} {
		p, ok := errors.AsType[*Error](Of(err, mutation))
		if !ok || p.Code != want || Of(p, !mutation) != error(p) {
			t.Errorf("mutation %v: got %v, want %s for good", mutation, p, want)
		}
	}
	if other := errors.New("other"); Of(other, true) != other {
		t.Error("an unforeseen error has got a code")
	}
}

// The clients quote the detail to users who have never seen the key.
func TestAnUnknownOutcomeGivesNoAdviceAboutTheKey(t *testing.T) {
	if text := Of(context.Canceled, true).Error(); strings.Contains(text, "Key") {
		t.Errorf("got %q", text)
	}
}

func TestInElement(t *testing.T) {
	p, _ := errors.AsType[*Error](InElement("ops", 2, Invalid("key", "is required")))
	if p.Field != "ops[2].key" || p.Detail != "ops[2].key is required" {
		t.Errorf("got %+v", p)
	}
}
