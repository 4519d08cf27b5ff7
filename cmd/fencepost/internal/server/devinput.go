package server

import (
	"context"
	"io"

	"fencepost/cluster"
	"fencepost/cmd/fencepost/internal/control"
	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/httpapi"
)

// devInput is the stdin of 'fencepost dev', for a cluster that should stop when its parent process closes that stdin.
// With --control, stdin also carries requests from test fixtures. A control.Node answers those. It wraps the cluster's
// only node, so that it can intercept the API's calls.
type devInput struct {
	stdin      io.Reader
	controlled chan *control.Node // passes the node from wrap to serveUntilClosed; nil without --control
}

func newDevInput(c DevConfig, stdin io.Reader) devInput {
	if c.Control {
		return devInput{stdin: stdin, controlled: make(chan *control.Node, 1)}
	}
	return devInput{stdin: stdin}
}

// wrap returns the node that the API should serve. With --control, it wraps the node in a control.Node, and also sends
// that to in.controlled.
func (in devInput) wrap(node *cluster.Node) httpapi.Node {
	if in.controlled == nil {
		return node
	}
	controlled := control.Wrap(node)
	in.controlled <- controlled
	return controlled
}

// serveUntilClosed blocks until stdin is closed or ctx is done. With --control, it answers the requests from stdin on
// stdout. Otherwise it discards the input.
func (in devInput) serveUntilClosed(ctx context.Context, stdout io.Writer) error {
	// A read of stdin can't be cancelled. Interruptible runs this function in the background, and returns early if ctx
	// is done. It expects a result, for which none is a placeholder.
	_, err := stream.Interruptible(ctx, func() (none struct{}, err error) {
		if in.controlled == nil {
			_, _ = io.Copy(io.Discard, in.stdin) // a read error counts as the end of stdin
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

// writerAfter blocks writes until the channel open is closed. RunDev uses it so that the endpoints are printed before
// any answer to a control request.
type writerAfter struct {
	open <-chan struct{}
	to   io.Writer
}

func (w writerAfter) Write(p []byte) (int, error) {
	<-w.open
	return w.to.Write(p)
}
