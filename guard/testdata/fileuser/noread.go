//go:build noread

package main

import (
	"errors"

	"fencepost/guard"
)

func read(string, guard.Token) error {
	return errors.New("cannot read: built with the tag noread")
}
