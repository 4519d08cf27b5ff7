package bench

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

const workWatch = "watch"

// ownWatch follows a worker's key.
type ownWatch struct {
	indexes chan uint64 // of its events; closed at the end
	err     error       // why; set by then
	cancel  context.CancelFunc
}

// openOwnWatch returns once no event can be missed.
func openOwnWatch(ctx context.Context, api *client.Client, key string) (*ownWatch, error) {
	w, begun := &ownWatch{indexes: make(chan uint64, 1)}, make(chan struct{})
	ctx, w.cancel = context.WithCancel(ctx)
	go func() {
		defer close(w.indexes)
		for e, err := range api.Watch(ctx, client.Watch{Prefix: key, Kinds: []string{wire.WatchKV}, Begun: func() { close(begun) }}) {
			w.err = err
			if err == nil && e.Key == key {
				w.indexes <- e.Index
			}
		}
	}()
	select {
	case <-begun:
		return w, nil
	case _, open := <-w.indexes:
		if open {
			return w, nil
		}
		return w, w.err
	}
}

func (w *ownWatch) close() {
	w.cancel()
	for range w.indexes {
	}
}

// writeAndAwaitEvent writes the worker's key, and waits until the worker's watch delivers that write.
func (w *worker) writeAndAwaitEvent(ctx context.Context) error {
	version, err := w.write(ctx)
	if err != nil {
		return err
	}
	for timeout := time.After(callTimeout); ; {
		select {
		case index, open := <-w.watch.indexes:
			if !open {
				return fmt.Errorf("the watch ended: %w", w.watch.err)
			}
			if index >= version {
				return nil
			}
		case <-timeout:
			return errors.New("the watch did not report a write within " + callTimeout.String())
		}
	}
}

// stoppedReadBytes is the socket's buffer of a reader that does not read, so that
// the server soon feels it.
const stoppedReadBytes = 4 << 10

// openStoppedReaders opens n watches of all events, and reads only their response headers. closeAll closes them.
func openStoppedReaders(ctx context.Context, s benchSetup, n int) (closeAll func(), err error) {
	conf, err := s.tls()
	if err != nil && n > 0 {
		return nil, err
	}
	ctx, closeAll = context.WithCancel(ctx)
	t := &http.Transport{
		TLSClientConfig: conf, ReadBufferSize: stoppedReadBytes,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			if tcp, ok := conn.(*net.TCPConn); ok {
				err = tcp.SetReadBuffer(stoppedReadBytes)
			}
			return conn, err
		},
	}
	for range n {
		if _, err := s.get(ctx, t, "/v1/watch"); err != nil { // it ends with ctx
			closeAll()
			return nil, fmt.Errorf("bench: a stopped reader: %w", err)
		}
	}
	return closeAll, nil
}
