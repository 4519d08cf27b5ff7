package orms_test

import (
	"os/exec"
	"strconv"
	"testing"

	"fencepost/scripts/tests/databases/internal/dbserver"
	"fencepost/scripts/tests/databases/internal/shop"
)

// A job gives each of four tenants a nested transaction, and catches the refusal of tenant 3.
func TestORMNestedRefusals(t *testing.T) {
	python := ormTools.Python(t)
	for _, d := range dbserver.InnoDB {
		t.Run(string(d), func(t *testing.T) {
			t.Parallel()
			s := shop.NewStore(t, d)
			for _, orm := range []string{"django", "sqlalchemy"} {
				t.Run(orm, func(t *testing.T) {
					p := s.Shop(t, "patient")
					p.Own("INSERT INTO @ VALUES (3, 0), (4, 0)")
					p.Want(p.Do("@/3", 9), "")

					out, err := exec.Command(python, "-B", "testdata/nested.py", orm, strconv.Itoa(p.Port), p.Database, p.Table).CombinedOutput()

					if want := "refused 3: LF001\n"; err != nil || string(out) != want {
						t.Fatalf("got %v and %q, want %q", err, out, want)
					}
					p.WantSum(1 + 2 + 4 + 100)
				})
			}
		})
	}
}
