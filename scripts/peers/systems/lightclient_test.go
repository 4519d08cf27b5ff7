package systems

import (
	"bufio"
	"strings"
	"testing"
)

func TestLightClientCountsOnlyWholeSuccessfulAnswers(t *testing.T) {
	for answer, want := range map[string]bool{
		"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nDate: today\r\n\r\n{}":  true,
		"HTTP/1.1 409 Conflict\r\nContent-Length: 2\r\n\r\n{}":           false,
		"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}":                 false,
		"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n": false,
	} {
		if _, err := readAnswer(bufio.NewReader(strings.NewReader(answer))); (err == nil) != want {
			t.Errorf("%q: got %v, want success: %v", answer, err, want)
		}
	}
}
