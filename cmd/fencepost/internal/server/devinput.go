package server

import (
	"context"
	"io"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/control"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/httpapi"
)

// devInput is the standard input of a dev cluster that ends with its parent.
type devInput struct {
	stdin      io.Reader
	controlled chan *control.Node // nil without --control
}

func newDevInput(c DevConfig, stdin io.Reader) devInput {
	if c.Control {
		return devInput{stdin: stdin, controlled: make(chan *control.Node, 1)}
	}
	return devInput{stdin: stdin}
}

// wrap returns what the API of a node serves.
func (in devInput) wrap(node *cluster.Node) httpapi.Node {
	if in.controlled == nil {
		return node
	}
	controlled := control.Wrap(node)
	in.controlled <- controlled
	return controlled
}

// read returns when the input or ctx ends. Meanwhile it answers control requests, if there can be any.
func (in devInput) read(ctx context.Context, stdout io.Writer) error {
	_, err := stream.Interruptible(ctx, func() (none struct{}, err error) {
		if in.controlled == nil {
			_, _ = io.Copy(io.Discard, in.stdin) // an error ends the input, too
			return none, nil
		}
		select {
		case node := <-in.controlled:
			return none, node.Serve(ctx, in.stdin, stdout)
		case <-ctx.Done():
			return none, nil
		}
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// writerAfter holds writes back until a channel is closed, so that no answer precedes the endpoints.
type writerAfter struct {
	open <-chan struct{}
	to   io.Writer
}

func (w writerAfter) Write(p []byte) (int, error) {
	<-w.open
	return w.to.Write(p)
}
