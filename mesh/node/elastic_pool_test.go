package node_test

import (
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
)

// startElasticPool runs three ranks on a mesh with the given number of providers, and cuts off the node of rank 0.
func startElasticPool(t *testing.T, providers int) (*meshtest.Mesh, record.Ref) {
	m := meshtest.New(t, singleSlotSellers(providers)...)
	c := m.FundedClient()
	job := submit(t, c, client.Request{
		Module: meshtest.ElasticBarriers(100, time.Second), MaxPrice: meshtest.Price, MaxTotal: meshtest.Price,
		Pool: true, Elastic: true, Shards: 3, Retries: 1, Audit: record.AuditNone,
	})
	time.Sleep(10 * time.Second)
	for task, err := range c.Tasks(t.Context(), job) {
		must(t, err)
		if task.Shard == 0 {
			m.Seller(task.Node).Cut(true)
		}
	}
	return m, job
}

// awaitRanks returns the attempt and the exit code of each rank that has ended by itself.
func awaitRanks(t *testing.T, c *client.Client, job record.Ref, count int) (attempts, exitCodes []int) {
	for len(attempts) < count {
		time.Sleep(10 * time.Second)
		attempts, exitCodes = nil, nil
		for task, err := range c.Tasks(t.Context(), job) {
			must(t, err)
			if r := task.Receipt; r != nil && r.Value.End == record.Exited {
				attempts = append(attempts, int(task.Attempt))
				exitCodes = append(exitCodes, int(r.Value.ExitCode()))
			} else if r != nil {
				t.Fatalf("rank %d has ended as %v", task.Shard, r.Value.End)
			}
		}
	}
	return attempts, exitCodes
}
