package clienttest

import (
	"fmt"
	"net/url"
	"strings"

	"fencepost/scripts/testkit/testpostgres"
	"fencepost/scripts/testkit/testtools"
)

// Pay checks a command that pays order 7 in the database shop, under the lease payroll and the SQL guard.
// It starts PostgreSQL. The shell's environment has to lead to a cluster.
func (s *Shell) Pay(command ...string) {
	testtools.Need(s.T, "psql")
	program := testtools.Program(s.T)
	server, err := url.Parse(testpostgres.Start(s.T))
	if err != nil {
		s.T.Fatal(err)
	}
	s.Env = append(s.Env, "PGUSER=postgres", "PGHOST="+server.Hostname(), "PGPORT="+server.Port())
	s.Run("psql", "-c", "DROP DATABASE shop", "-c", "CREATE DATABASE shop") // the server's own already has a guard
	sql := func(statement string) []string { return []string{"psql", "-qtA", "shop", "-c", statement} }
	s.Run(sql("CREATE TABLE orders (id int PRIMARY KEY, state text); INSERT INTO orders VALUES (7, 'new')")...)
	s.Write("guard.sql", s.Run(program, "guard", "sql", "--dialect", "postgres", "--protect", "orders"))
	s.Run("psql", "-v", "ON_ERROR_STOP=1", "shop", "-f", "guard.sql")

	s.Expect("", command...)
	s.Expect("paid", sql("SELECT state FROM orders")...)

	// As if a successor had written.
	s.Run(sql(fmt.Sprintf("SELECT fencepost_guard('orders', 'payroll', %d); UPDATE orders SET state = 'sent'", int64(1)<<50))...)
	if out, err := s.Try(command...); err == nil || !strings.Contains(out, "stale_token") {
		s.T.Errorf("with an old token, the example printed %q and ended with %v, want stale_token", out, err)
	}
	s.Expect("sent", sql("SELECT state FROM orders")...)
	s.Run(program, "acquire", "payroll") // it was released
}
