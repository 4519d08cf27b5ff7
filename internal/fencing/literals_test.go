package fencing

import (
	"slices"
	"testing"
)

type namedLease struct {
	Lease
	name string
}

func (l namedLease) Name() string { return l.name }
func (namedLease) Token() uint64  { return 42 }

func guardStatement(dialect, resource, lease string) (string, []any) {
	s := &Scope{config: Config{Dialect: dialect, Lease: namedLease{name: lease}}}
	s.guardCall = s.guardCalls()[0]
	return s.guardCallFor(resource)
}

func TestPlainNamesAreLiteralsInMySQL(t *testing.T) {
	const want = "CALL fencepost_guard_concurrent('shop.Order_lines/7', 'jobs:pay-roll', 42)"
	if query, args := guardStatement("mysql", "shop.Order_lines/7", "jobs:pay-roll"); query != want || args != nil {
		t.Errorf("got %s with %v, want %s", query, args, want)
	}
}

func TestOtherNamesAreParameters(t *testing.T) {
	for _, name := range []string{"", "it's", `a\b`, `a"b`, "a?b", "a b", "a\x00b", "a\nb", "café", "a\xbfb", "a', 'b', 1); -- a"} {
		for _, names := range [][2]string{{name, "payroll"}, {"orders", name}} {
			query, args := guardStatement("mariadb", names[0], names[1])
			if query != "CALL fencepost_guard_concurrent(?, ?, ?)" || !slices.Equal(args, []any{names[0], names[1], int64(42)}) {
				t.Errorf("for %q, got %s with %v", names, query, args)
			}
		}
	}
}
