package options

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/stream"
)

// This file reads and validates the values of --auth-token and --auth-token-file. "Token" here means an auth token.

// overriddenAuthFlags returns the flags that must not be set any more, because an alternative has a value.
// --auth-token and --auth-token-file count as one setting. So if the command line gives one of them, neither the
// environment nor the configuration file may add the other. Nor may the file, if the environment gives one.
func overriddenAuthFlags(flags *pflag.FlagSet) map[string]bool {
	hasValue := func(name string) bool { f := flags.Lookup(name); return f != nil && f.Value.String() != "" }
	return map[string]bool{"auth-token": hasValue("auth-token-file"), "auth-token-file": hasValue("auth-token")}
}

// trimToken removes a leading byte order mark, and white space at both ends.
func trimToken(s string) string { return strings.TrimSpace(strings.TrimPrefix(s, "\ufeff")) }

// mayBeToken reports whether path could be an auth token that was given in place of a file name: it is long,
// relative, and has no dot. An error must not print such a path.
func mayBeToken(path string) bool {
	return len(path) >= 20 && !filepath.IsAbs(path) && !strings.Contains(path, ".")
}

// CheckToken returns an error if token has any character other than visible ASCII, and so can't be sent in a header.
// The error names source, where the token came from, and never prints the token.
func CheckToken(token, source string) error {
	firstInvalid := strings.IndexFunc(token, func(r rune) bool { return r <= ' ' || r > '~' })
	var why string
	switch {
	case firstInvalid < 0:
		return nil
	case strings.TrimSpace(token) == "":
		why = "has only white space"
	case strings.HasPrefix(strings.ToLower(token), "bearer "):
		why = `begins with "Bearer": give the token alone`
	case token[firstInvalid] == '\r' || token[firstInvalid] == '\n':
		why = "has several lines: give the token alone"
	default:
		why = "has a space, or a character that is not visible ASCII: copy the token again"
	}
	return fmt.Errorf("%s %s", source, why)
}

// ReadToken reads and validates the auth token in the file at path. If readableOnce is true, neither this process nor
// a child can count on reading the file again.
func ReadToken(path string) (token string, readableOnce bool, err error) {
	if path == stream.Stdio {
		return "", false, errors.New("give the path of a file, not -")
	}
	content, err := stream.Input{}.Read(context.Background(), path)
	if errors.Is(err, os.ErrNotExist) && mayBeToken(path) {
		return "", false, errors.New("there is no such file: give the path of a file, not the token itself")
	}
	if err != nil {
		return "", false, err
	}
	if token = trimToken(string(content)); token == "" {
		return "", false, fmt.Errorf("%s is empty", path)
	}
	if err := CheckToken(token, path); err != nil {
		return "", false, fmt.Errorf("%w, and save the file as UTF-8", err) // Windows PowerShell's > writes UTF-16
	}
	info, err := os.Stat(path)
	isSpecial := err == nil && !info.Mode().IsRegular() // such as a pipe
	namesDescriptor := path == "/dev/stdin" || strings.HasPrefix(path, "/dev/fd/") || strings.HasPrefix(path, "/proc/self/fd/")
	return token, isSpecial || namesDescriptor, nil
}
