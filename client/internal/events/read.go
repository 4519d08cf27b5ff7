// Package events reads the server-sent events of a watch or a mirror, and keeps a watch's position across connections.
package events

import (
	"bufio"
	"bytes"
	"io"
)

// maxLine limits the length of a line. The longest that a node sends is a mirror's, with a value of the largest size,
// and has about 800 KB.
const maxLine = 1 << 20

// A message is one server-sent event: the fields between two empty lines.
type message struct {
	event, id string
	data      []byte // reused for the next message, so valid only during the callback
}

// readMessages parses server-sent events from r. It calls onLine for each line, and onMessage for each complete message
// that has an id or data. An incomplete message at the end is dropped. It never returns nil: the error is that of
// onMessage or of the reading, or io.EOF at the end of r.
func readMessages(r io.Reader, onLine func(), onMessage func(message) error) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, maxLine)
	var m message
	for lines.Scan() {
		onLine()
		line := lines.Bytes()
		if len(line) == 0 {
			if m.id != "" || len(m.data) > 0 {
				if err := onMessage(m); err != nil {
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
