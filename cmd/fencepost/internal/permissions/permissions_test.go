package permissions

import (
	"strings"
	"testing"
	"time"

	"fencepost/httpapi/access"
)

func TestRevokeSaysWhatIsStillAllowed(t *testing.T) {
	for _, tt := range []struct {
		has, less  access.Principal
		left, said string
	}{
		{access.Principal{Read: []string{"a/", "b/"}}, access.Principal{Read: []string{"a/"}}, `--read "b/"`, ""},
		{access.Principal{Read: []string{"a/", "a/b/"}}, access.Principal{Read: []string{"a/b/"}}, `--read "a/"`, "is still allowed"},
		{access.Principal{Read: []string{"a/", "a/b/"}}, access.Principal{Read: []string{"a/"}}, `--read "a/b/"`, "keeps"},
		{access.Principal{Admin: true, Backup: true}, access.Principal{Backup: true}, "--admin", "is still allowed"},
		{access.Principal{Read: []string{"a/"}}, access.Principal{Read: []string{"a/b/"}}, `--read "a/"`, "only as a part of"},
		{access.Principal{Read: []string{"a/"}}, access.Principal{Read: []string{"a/"}, Write: []string{"a/"}}, `--read "a/"`, "nothing was changed"},
	} {
		before := AsFlags(&tt.has)
		said, err := Revoke("app", &tt.has, &tt.less)
		if err != nil {
			said = append(said, err.Error())
		}
		if AsFlags(&tt.has) != tt.left || !strings.Contains(strings.Join(said, "\n"), tt.said) || (len(said) == 0) != (tt.said == "") {
			t.Errorf("%s less %s: left %s, said %q", before, AsFlags(&tt.less), AsFlags(&tt.has), said)
		}
	}
}

func TestARotationNeverProlongsTheOldToken(t *testing.T) {
	soon, later := time.Now().Add(time.Hour), time.Now().Add(2*time.Hour)
	for _, tt := range []struct{ expires, keep, want time.Time }{
		{soon, later, soon}, {later, soon, soon}, {time.Time{}, soon, soon}, {soon, time.Time{}, soon},
	} {
		p := &access.Principal{TokenHash: access.Hash("old"), TokenExpires: tt.expires}
		token, err := Rotation{KeepOld: Deadline{tt.keep}}.Begin("app", p)
		if err != nil || p.TokenHash != access.Hash(token) || p.OldTokenHash != access.Hash("old") || !p.OldTokenExpires.Equal(tt.want) {
			t.Errorf("expires %v, keep until %v: got %+v, %v", tt.expires, tt.keep, p, err)
		}
	}
}
