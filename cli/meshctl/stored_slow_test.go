//go:build slow

package main

import (
	"testing"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/mesh/identity"
)

// Slow: The resumed jobs sleep between their steps.
func TestStoredHomeContinuesItsJobsAndItsService(t *testing.T) {
	t.Parallel()
	const party, sinceCreation = "home", 10 * time.Minute
	s := unpackSample(t, "home")
	home := s.Path(party)
	m, err := localnode.ReadMesh(localnode.EmbeddedFile(home))
	s.Check(err)
	key, err := identity.Open(localnode.KeyFile(home))
	s.Check(err)
	lock, err := localnode.TakeNodeLock(localnode.EmbeddedBase(home))
	s.Check(err)

	// The node's clock is set back to a time at which nothing in the home had expired.
	offset := time.Until(m.Value.Created.Time().Add(sinceCreation))
	config := localnode.EmbeddedConfig()
	config.Now = func() time.Time { return time.Now().Add(offset) }
	config.SingleNode = true
	config.Workers.Device = "cpu"
	running, err := localnode.User{Home: home, Key: key}.Start(t.Context(), lock, config, false)
	s.Check(err)
	defer running.Stop()
	s.checkAnswers(party)
}
