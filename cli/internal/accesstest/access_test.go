// Package accesstest checks that every RPC and every HTTP route demands its credential.
package accesstest

import "testing"

// TestEveryRouteNeedsItsCredential tries each route of two tables without its credential, and fails for a route or a
// server that they do not list. The tables are rpcTable and routeTable.
func TestEveryRouteNeedsItsCredential(t *testing.T) {
	t.Run("RPCs of a market", func(t *testing.T) { checkRPCs(t, false) })
	t.Run("RPCs of a team", func(t *testing.T) { checkRPCs(t, true) })
	t.Run("HTTP routes", checkRoutes)
	t.Run("HTTP servers", checkServersAreKnown)
}

func orFatal[T any](v T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}
