//go:build !etcd

package main

import "errors"

// etcd's client brings gRPC, which takes far longer to compile and lint than the rest of this module.
// So only 'make bench-peers' builds it.
func newEtcd() (peer, error) {
	return nil, errors.New("this program was built without the tag etcd: use 'make bench-peers'")
}
