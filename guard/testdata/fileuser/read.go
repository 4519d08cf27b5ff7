//go:build !noread

package main

import (
	"context"

	"fencepost/guard"
)

func read(path string, token guard.Token) error {
	_, err := guard.ReadFile(context.Background(), path, token)
	return err
}
