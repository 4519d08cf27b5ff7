package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// refuseEmptyFlags refuses empty values on the command line. They mostly come from an unset shell
// variable. Treated as a missing flag, --lease "$L" would skip its check, and
// --idempotency-key "$K" would apply a write a second time.
func refuseEmptyFlags(cmd *cobra.Command) error {
	var errs []error
	cmd.Flags().Visit(func(f *pflag.Flag) {
		kind, value := f.Value.Type(), f.Value.String()
		empty := kind == "string" && value == "" || kind == "stringSlice" && value == "[]"
		if empty && !mayBeEmpty(cmd, f.Name) {
			errs = append(errs, fmt.Errorf("--%s is empty: give it a value, or leave the flag out", f.Name))
		}
	})
	return errors.Join(errs...)
}

// mayBeEmpty reports whether the empty string has a meaning of its own for a flag.
func mayBeEmpty(cmd *cobra.Command, flag string) bool {
	switch flag {
	case "prefix", "content-type": // all names; no type
		return true
	case "auth-token", "tls-ca", "tls-cert", "tls-key", "config": // none, whatever the environment says
		return true
	}
	return cmd.Name() == "server" || cmd.Name() == "dev" // likewise: it turns off a setting of the environment or the file
}
