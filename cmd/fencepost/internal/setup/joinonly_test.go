package setup

import (
	"bytes"
	"testing"
)

func TestJoinOnlyIsSetAndLiftedInEachStyleOfFile(t *testing.T) {
	for config, keepsBytes := range map[string]bool{
		"# mine\n\nserver:\n\n    # the name\n    name: n1":                      true,
		"\ufeffserver:\r\n  name: n1\r\n":                                        true,
		"server:\n  name: n1\n  join-only: yes\n":                                true,
		"server:\n  name: n1\n  join-only: false\n":                              false,
		"server:\n  " + pushedJoinOnlyLine + "\n  name: n1\n  join-only: true\n": false,
		`{"server": {"name": "n1"}}`:                                             false,
		"server: {\n  name: n1\n}\n":                                             false,
	} {
		on, err := WithJoinOnly([]byte(config))
		if err != nil || !isJoinOnly(on) || keepsBytes && string(WithoutPushedJoinOnly(on)) != config {
			t.Errorf("%q became %q, %v", config, on, err)
		}
		if again, _ := WithJoinOnly(on); !bytes.Equal(again, on) {
			t.Errorf("%q became %q", on, again)
		}
		off, err := WithoutJoinOnly(on)
		if err != nil || bytes.Contains(off, []byte(joinOnlyKey)) || !bytes.Contains(off, []byte("n1")) {
			t.Errorf("%q was lifted to %q, %v", on, off, err)
		}
	}
}
