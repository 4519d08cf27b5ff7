//go:build suite

package api

import (
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// A client that is generated from the document needs no repairs: it compiles, authenticates, and sends bytes as they are.
func TestAGeneratedClient(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "node", "npm")
	shell := shellInCopyOf(t, "testdata/generated")
	shell.Run("npm", "ci", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier")
	shell.Run("node_modules/.bin/openapi-ts", "--input", documentPath(t), "--output", "client", "--no-log-file")
	shell.Run("node_modules/.bin/tsc")

	cluster := startSecureCluster(t, 3)
	shell.Env = append(cluster.ClientEnv(), "NODE_EXTRA_CA_CERTS="+cluster.CAFile)
	shell.Expect("done", "node", "dist/main.js", cluster.URLs()[0])
}
