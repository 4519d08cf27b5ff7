//go:build etcd

package main

import "fencepost/scripts/peers/systems"

func newEtcd() (peer, error) { return new(systems.Etcd), nil }
