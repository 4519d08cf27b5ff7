// Package hangup tells whether the peer of a connection has closed it or is gone, without reading from it.
package hangup
