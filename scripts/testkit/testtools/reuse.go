package testtools

// UseProgram makes Program return this binary in place of building one. It is for a test that
// runs itself in a child process, and must be called before the child's first call of Program.
func UseProgram(path string) {
	program = func() (string, error) { return path, nil }
}
