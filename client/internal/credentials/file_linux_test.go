package credentials

import (
	"os"
	"strconv"
	"testing"
)

func TestAPipeIsReadOnce(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	w.WriteString("SECRET-1\n")
	w.Close()
	s := openToken(t, "/dev/fd/"+strconv.Itoa(int(r.Fd())))
	if err := s.token.reload(); err != nil || s.token.current() != "SECRET-1" {
		t.Errorf("got %q, %v", s.token.current(), err)
	}
}
