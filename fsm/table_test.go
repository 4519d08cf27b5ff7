package fsm

import (
	"strings"
	"testing"

	"fencepost/fsm/internal/table"
)

// A lease with two holders is kept whole, be it that it has only one slot: no entry makes one, but a snapshot could have it.
func TestTableOfAnOddLease(t *testing.T) {
	leases := table.New(1, packLease, readLease)
	for holders := range 3 {
		want := &Lease{Name: "l", Slots: 1}
		for i := range holders {
			want.Holders = append(want.Holders, &Holder{Grant: &Grant{Lease: "l", Token: uint64(i + 1)}})
		}
		leases.Set("l", want)
		leases.Set("evicts it", &Lease{Slots: 1, former: &Holder{Grant: &Grant{}}})
		if got, _ := leases.Copy(new(leaseParts).read).Get("l"); got.digest() != want.digest() || len(got.Holders) != holders {
			t.Errorf("got %d holders, want %d", len(got.Holders), holders)
		}
	}
}

func TestOnlySmallKeysArePacked(t *testing.T) {
	for _, size := range []int{0, 1, maxPackedValue, maxPackedValue + 1} {
		want := &Key{Key: "k", Present: true, Value: []byte(strings.Repeat("v", size)), Version: 7, Token: 6, Watermark: 8, Lease: "l", ContentType: "text/plain"}
		var row table.Packed
		packKey(&row, want)
		if packed := len(row) > 0; packed != (size <= maxPackedValue) {
			t.Errorf("%d bytes: packed is %v", size, packed)
		} else if packed && readKey("k", string(row)).digest() != want.digest() {
			t.Errorf("%d bytes: got %+v, want %+v", size, readKey("k", string(row)), want)
		}
	}
}
