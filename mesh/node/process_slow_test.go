//go:build slow

package node_test

import (
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/node"
)

func newCluster(t *testing.T) *cluster {
	t.Helper()
	s := &cluster{t: t}
	tenant := s.newProcess()
	s.dir, s.tenant = tenant.dir, tenant.key
	s.gate = s.newProcess(roleEnv + "=gateway")
	var err error
	if s.mesh, err = node.Solo(s.gate.key, s.tenant.PublicKey(), time.Now()); err != nil {
		t.Fatal(err)
	}
	s.gate.env = append(s.gate.env, listenEnv+"=127.0.0.1:0")
	s.start(s.gate)
	s.gate.env[len(s.gate.env)-1] = listenEnv + "=" + s.gate.readyInfo // listen on the same port after a restart
	return s
}

func (s *cluster) client() *client.Client {
	s.t.Helper()
	c, err := client.Dial(s.t.Context(), s.tenant, s.mesh,
		client.Config{Addrs: map[record.NodeID]string{s.gate.key.ID(): s.gate.readyInfo}})
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { c.Close() })
	return c
}
