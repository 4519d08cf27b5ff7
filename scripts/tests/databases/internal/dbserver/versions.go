package dbserver

import (
	"os"
	"path/filepath"
	"strconv"

	"fencepost/guard"
)

// StartPostgres starts the PostgreSQL whose programs are in bin. Only the login "secret" needs a password.
func StartPostgres(t Owner, bin string, flags ...string) *Server {
	t.Helper()
	s := newPostgres(t, bin, flags)
	s.must(s.as("postgres", bin+"/initdb", "-D", "data", "-A", "trust", "-U", "postgres", "-E", "UTF8", "--no-locale", "--no-sync"))
	const access = "host all secret 127.0.0.1/32 scram-sha-256\nhost all,replication all 127.0.0.1/32 trust\n"
	s.check(os.WriteFile(s.Dir+"/data/pg_hba.conf", []byte(access), 0o600))
	s.Run()
	return s
}

// StartStandby starts a streaming replica of a server from StartPostgres.
func (s *Server) StartStandby() *Server {
	s.T.Helper()
	bin := filepath.Dir(s.Command[0])
	standby := newPostgres(s.T, bin, nil)
	s.must(standby.as("postgres", bin+"/pg_basebackup", "-d", s.Source(s.Port), "-D", "data", "-R", "--checkpoint=fast", "--no-sync"))
	standby.Run()
	return standby
}

func newPostgres(t Owner, bin string, flags []string) *Server {
	t.Helper()
	dir, err := os.MkdirTemp("", "fencepost-databases-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &Server{T: t, Dialect: guard.Postgres, Dir: dir}
	s.Port = s.reservePort()
	s.Command = []string{bin + "/postgres", "-D", dir + "/data", "-p", strconv.Itoa(s.Port), "-k", dir, "-h", "127.0.0.1", "--fsync=off", "--max_prepared_transactions=5"}
	s.Command = append(s.Command, flags...)
	t.Cleanup(s.Kill)
	return s
}
