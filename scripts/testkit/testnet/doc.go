// Package testnet gives a test a private network, with name servers and a packet filter. It needs Linux and root.
package testnet
