//go:build !linux

package wan

import "errors"

func newNamespace() (*namespace, error) { return nil, errors.ErrUnsupported }

func (n *namespace) run(func() error) error { return errors.ErrUnsupported }
