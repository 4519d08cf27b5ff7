package stream

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"fencepost/cmd/fencepost/internal/exit"
)

func TestStandardInputIsReadOnce(t *testing.T) {
	in := Input{Stdin: strings.NewReader("text")}
	if got, err := in.Read(t.Context(), Stdio); string(got) != "text" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	in.StdinConsumed = true
	if _, err := in.Read(t.Context(), Stdio); exit.Code(err) != exit.Usage {
		t.Errorf("after --config has read it: %v", err)
	}
}

func TestAReadFromASilentPipeCanBeInterrupted(t *testing.T) {
	r, w := io.Pipe()
	defer w.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := (Input{Stdin: r}).Read(ctx, Stdio); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}
