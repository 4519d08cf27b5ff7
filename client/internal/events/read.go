// Package events reads the server-sent events of a watch, and keeps the watch's position across connections.
package events

import (
	"bufio"
	"bytes"
	"io"
)

// maxLine bounds one line: an event is a name, a holder and
// metadata, so what is longer is not fencepost's.
const maxLine = 1 << 20

// message is what a stream has between two empty lines, as the standard of
// server-sent events reads it.
type message struct {
	event, id string
	data      []byte // valid during the call
}

// readMessages gives each message to take, and calls alive at each line, until
// the stream ends or take fails. A message that is cut off is dropped. It never
// returns nil.
func readMessages(r io.Reader, alive func(), take func(message) error) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxLine)
	var m message
	for lines.Scan() {
		alive()
		line := lines.Bytes()
		if len(line) == 0 {
			if m.id != "" || len(m.data) > 0 {
				if err := take(m); err != nil {
					return err
				}
			}
			m = message{data: m.data[:0]}
			continue
		}
		name, value, _ := bytes.Cut(line, []byte(":"))
		value = bytes.TrimPrefix(value, []byte(" "))
		switch string(name) {
		case "event":
			m.event = string(value)
		case "id":
			m.id = string(value)
		case "data":
			if len(m.data) > 0 {
				m.data = append(m.data, '\n')
			}
			m.data = append(m.data, value...)
		}
	}
	if err := lines.Err(); err != nil {
		return err
	}
	return io.EOF
}
