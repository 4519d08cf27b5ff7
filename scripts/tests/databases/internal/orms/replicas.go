package orms

import (
	"os"
	"path/filepath"
	"testing"
)

// Replicas checks what docs/guide/orms.md says about reads from a replica. Each program asserts which of its reads
// reach the primary, and then pays order 7, as the guide's programs do. A second database stands for the replica.
func Replicas(t *testing.T, tools *Tools, server *Server) {
	replica := server.newDatabase(t, tools, missing)
	replica.exec(t, "CREATE TABLE orders AS SELECT 7 AS id, 'lagging' AS state; GRANT SELECT ON orders TO app")
	for _, name := range []string{"router.py", "binds.py", "withreplicas.mjs"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			source, err := os.ReadFile(filepath.Join(tools.root, runners, "replicas", name))
			if err != nil {
				t.Fatal(err)
			}
			runExample(t, tools, server, prepareExample(t, tools, name, string(source)), "REPLICA_URL="+replica.postgresURL())
		})
	}
}
