package lock

import "io"

// WithoutSignals returns stderr: on Windows, no write causes a signal.
func WithoutSignals(stderr io.Writer) io.Writer { return stderr }
