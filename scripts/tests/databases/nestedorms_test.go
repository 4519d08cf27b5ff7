//go:build orms

package databases

import (
	"os/exec"
	"strconv"
	"testing"
)

// A job gives each of four tenants a nested transaction, and catches the refusal of tenant 3.
func TestORMNestedRefusals(t *testing.T) {
	python := ormTools().Python(t)
	for _, d := range innodb {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := newStore(t, d)
			for _, orm := range []string{"django", "sqlalchemy"} {
				t.Run(orm, func(t *testing.T) {
					p := s.shop(t, "patient")
					p.own("INSERT INTO @ VALUES (3, 0), (4, 0)")
					p.want(p.do("@/3", 9), "")

					out, err := exec.Command(python, "-B", "testdata/nested.py", orm, strconv.Itoa(p.port), p.database, p.table).CombinedOutput()

					if want := "refused 3: LF001\n"; err != nil || string(out) != want {
						t.Fatalf("got %v and %q, want %q", err, out, want)
					}
					p.wantSum(1 + 2 + 4 + 100)
				})
			}
		})
	}
}
