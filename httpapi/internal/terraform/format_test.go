package terraform

import (
	"testing"

	"fencepost/httpapi/internal/service"
)

// Package service can't import the format, but has to know each of its keys.
func TestEveryKeyOfAStateHasTheStatesPermissions(t *testing.T) {
	for _, name := range []string{"tf/net", "tf/0", "tf/net/0", "tf/net/.last"} {
		keys := []string{name + lastKey, name + nextKey}
		for slot := range slots {
			for part := range maxParts {
				keys = append(keys, partKey(headKey(name, slot), part))
			}
		}
		for _, key := range keys {
			if got := service.PermissionName(key); got != name {
				t.Fatalf("%s has the permissions of %s, want %s", key, got, name)
			}
		}
	}
	for _, key := range []string{"tf/0", "tf/.last", "tfx/net/0", "a/tf/net/0", "tf/net/11", "tf/net/00", "tf/net/+1", "tf/net/1.", "tf/net/1.0", "tf/net/1.json", "tf/net/0/x"} {
		if got := service.PermissionName(key); got != key {
			t.Errorf("the ordinary key %s has the permissions of %s", key, got)
		}
	}
}
