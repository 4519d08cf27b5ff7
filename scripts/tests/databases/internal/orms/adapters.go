package orms

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"fencepost/guard"
)

// An Adapter is one ORM with fencepost's adapter for it.
type Adapter struct {
	Name string // also the runner's argument
	// Handle says that the adapter returns a fenced handle, and does not change the code in a block.
	Handle bool
	// Spring says that the runner has Spring's transactions, of which one can suspend another.
	Spring   bool
	dialects []guard.Dialect
	command  func(testing.TB, *Tools) *exec.Cmd
}

// Adapters returns those that support a database.
func Adapters(d guard.Dialect) []Adapter {
	all := []guard.Dialect{guard.Postgres, guard.MySQL, guard.MariaDB}
	postgres := []guard.Dialect{guard.Postgres}
	adapters := []Adapter{
		{Name: "sqlalchemy", dialects: all, command: pythonRunner},
		{Name: "sqlalchemy-asyncio", dialects: all, command: pythonRunner},
		{Name: "django", dialects: all, command: pythonRunner},
		{Name: "drizzle", dialects: postgres, command: nodeRunner},
		{Name: "knex", dialects: postgres, command: nodeRunner},
		{Name: "gorm", dialects: all, command: goRunner, Handle: true},
		{Name: "gorm-prepared", dialects: all, command: goRunner, Handle: true},
		{Name: "database-sql", dialects: all, command: goRunner, Handle: true},
		{Name: "pgx", dialects: postgres, command: goRunner, Handle: true},
		{Name: "hibernate", dialects: []guard.Dialect{guard.Postgres, guard.MySQL}, command: javaRunner, Spring: true},
		{Name: "spring-jdbc", dialects: []guard.Dialect{guard.Postgres, guard.MariaDB}, command: javaRunner, Spring: true},
	}
	return slices.DeleteFunc(adapters, func(a Adapter) bool { return !slices.Contains(a.dialects, d) })
}

const runners = "scripts/tests/databases/testdata/orms/"

func pythonRunner(t testing.TB, tools *Tools) *exec.Cmd {
	cmd := exec.Command(tools.Python(t), filepath.Join(tools.root, runners, "python/runner.py"))
	cmd.Env = []string{"PYTHONPATH=" + filepath.Join(tools.root, "client/python")}
	return cmd
}

func nodeRunner(t testing.TB, tools *Tools) *exec.Cmd {
	return exec.Command("node", filepath.Join(tools.NodeProject(t), "runner.mjs"))
}

func goRunner(t testing.TB, tools *Tools) *exec.Cmd {
	return exec.Command(tools.goProgram(t, runners+"go"))
}
