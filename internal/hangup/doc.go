// Package hangup tells whether the peer of a connection has closed it, without reading from it.
package hangup
