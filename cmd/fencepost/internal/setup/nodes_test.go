package setup

import (
	"fmt"
	"strings"
	"testing"
)

func TestNodesAsPeopleTypeThem(t *testing.T) {
	t.Parallel()
	const two = "[n1=10.0.0.1:7001:7101 n2=10.0.0.2:7001:7101]"
	for typed, want := range map[string]string{
		"n1=10.0.0.1|n2=10.0.0.2":                  two,
		"n1=10.0.0.1,n2=10.0.0.2,":                 two,
		"n1=10.0.0.1,|n2=10.0.0.2":                 two,
		"n1|=|10.0.0.1|n2 = 10.0.0.2":              two,
		"\ufeffn1=10.0.0.1\r\n\r\nn2=10.0.0.2\r\n": two,
		"n1=10.0.0.1;\u00a0n2=10.0.0.2":            two,
		"10.0.0.1|10.0.0.2":                        two,
		"https://10.0.0.1:7001/|HTTP://10.0.0.2":   two,
		"n1=::ffff:10.0.0.1|n2=[10.0.0.2]":         two,
		"a=DB1.Example.com.:8001":                  "[a=db1.example.com:8001:8101]",
		"a=my_host:65535:1":                        "[a=my_host:65535:1]",
		"a=FD00:0::1|b=[fd00::2]|c=[fd00::3]:80":   "[a=[fd00::1]:7001:7101 b=[fd00::2]:7001:7101 c=[fd00::3]:80:180]",
		"a=https://[fd00::1]:1:2|b=[fd00::1:7001]": "[a=[fd00::1]:1:2 b=[fd00::1:7001]:7001:7101]",
		"a=fd00::7001":                             "[a=[fd00::7001]:7001:7101]",
		"db1.a.example|db1.b.example|db2.example":  "[db1=db1.a.example:7001:7101 n1=db1.b.example:7001:7101 db2=db2.example:7001:7101]",
		"alpha|beta":                               "[alpha=alpha:7001:7101 beta=beta:7001:7101]",
		"localhost|localhost:7002|::1":             "[n1=localhost:7001:7101 n2=localhost:7002:7102 n3=[::1]:7001:7101]",
		"10.0.0.2|n1=10.0.0.1":                     "[n2=10.0.0.2:7001:7101 n1=10.0.0.1:7001:7101]",
	} {
		nodes, err := parseNodes(strings.Split(typed, "|"), nil)
		if got := fmt.Sprint(nodes); err != nil || got != want || checkNodes(nodes) != nil {
			t.Errorf("%q: got %s, %v, %v; want %s", typed, got, err, checkNodes(nodes), want)
		}
		if again, err := parseNodes([]string{strings.Trim(want, "[]")}, nil); err != nil || fmt.Sprint(again) != want {
			t.Errorf("%s is read back as %v, %v", want, again, err)
		}
	}
}

func TestBadNodesAreRefusedAndNothingIsWritten(t *testing.T) {
	t.Parallel()
	var many string
	for i := range maxNodes + 1 {
		many += fmt.Sprintf("10.0.0.%d ", i+1)
	}
	for typed, want := range map[string]string{
		"":                           "no node is given",
		"renw":                       `"renw" has no address`,
		"n1 10.0.0.1 n2 10.0.0.2":    `"n1" has no address`,
		"n1:10.0.0.1":                "write NAME=HOST",
		"n1=":                        "the host is missing",
		"n1= n2=10.0.0.2":            "an address is a host",
		"n1=:7001":                   "the host is missing",
		"=10.0.0.1":                  "a name must",
		"../x=10.0.0.1":              "a name must",
		"a/b=10.0.0.1":               "a name must",
		"n1=10.0.0.1 N1=10.0.0.2":    "given twice",
		"10.0.0.1 10.0.0.1":          "given twice",
		"a=h.example b=H.example.":   "h.example:7001 would be used twice",
		"a=10.0.0.1 b=10.0.0.1:7101": "10.0.0.1:7101 would be used twice",
		"a=10.0.0.1:5:5":             "used twice",
		"a=10.0.0.256":               "not a valid IP address",
		"a=010.0.0.1":                "leading zeros",
		"a=10.0.1":                   "not a valid IP address",
		"a=7001":                     "not a valid IP address",
		"a=10.0.0.1/24":              "an address is a host",
		"a=root@db1":                 "an address is a host",
		"a=tcp://db1":                "an address is a host",
		"a=0.0.0.0":                  "not the address of one machine",
		"a=[::]:7001":                "not the address of one machine",
		"a=fe80::1%eth0":             "link-local",
		"a=fd00::1:7001":             "write [fd00::1]:7001 or [fd00::1:7001]",
		"a=fd00::1:30000":            "in brackets",
		"a=[fd00::1":                 "in brackets",
		"a=db1:0":                    "not a port",
		"a=db1:":                     "not a port",
		"a=db1:70000":                "not a port",
		"a=db1:65500":                "no port 100 above",
		"a=[::1]:1:2:3":              "two ports at most",
		"a=*.example.com":            "not a host name",
		"a=bücher.example":           "ASCII",
		"a=localhost b=10.0.0.2":     "loopback",
		many:                         "1 to 15 nodes",
	} {
		parent := t.TempDir()
		_, err := Directory{Path: parent + "/new", ValidFor: year}.Create([]string{typed})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", typed, err, want)
		}
		if left := (&changes{dir: parent}).glob("*"); len(left) > 0 {
			t.Errorf("%q left %v", typed, left)
		}
	}
}
