package fence

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/must"
)

// A gate is a proxy that holds one message to the server back.
type gate struct {
	database // as seen through the gate
	text     string
	left     atomic.Int64
	opened   chan struct{}
	open     func()
}

// gateAt holds the nth message that contains text.
func (d database) gateAt(text string, nth int64) *gate {
	listener := must.Get(net.Listen("tcp", "127.0.0.1:0"))
	g := &gate{text: text, opened: make(chan struct{})}
	g.database = d.with(fmt.Sprint("PGPORT=", listener.Addr().(*net.TCPAddr).Port), "PGSSLMODE=disable")
	g.left.Store(nth)
	g.open = sync.OnceFunc(func() { close(g.opened) })
	d.t.Cleanup(g.open)
	d.t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go g.relay(client)
		}
	}()
	return g
}

func (g *gate) relay(client net.Conn) {
	defer client.Close()
	server, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", g.server.Port))
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		buffer := make([]byte, 1<<16)
		for {
			n, err := client.Read(buffer)
			if err != nil {
				return
			}
			if bytes.Contains(buffer[:n], []byte(g.text)) && g.left.Add(-1) == 0 {
				<-g.opened
			}
			server.Write(buffer[:n])
		}
	}()
	io.Copy(client, server)
}

func (g *gate) awaitMessage() {
	poll.Within(g.t, dbserver.Patience, "the client sends "+g.text, func() bool { return g.left.Load() <= 0 })
}
