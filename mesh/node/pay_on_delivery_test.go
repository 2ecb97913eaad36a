package node_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// awaitDelivery returns once the ledger has a Delivered entry.
func (m *evidenceMesh) awaitDelivery() {
	m.t.Helper()
	for range 300 {
		for _, err := range m.c.Query(m.t.Context(), wire.QueryRequest{Kind: record.TypeDelivered}) {
			must(m.t, err)
			return
		}
		time.Sleep(time.Second)
	}
	m.t.Fatal("nothing was delivered")
}

func TestCheckOfADeliveredLeaseOutlastsItsProviderARestartAndAnErasure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEvidenceMesh(t, meshtest.Call.Honest)
		p, _ := meshtest.Adder(100, 1)
		job, _ := m.settle(p)
		m.awaitDelivery()
		m.seller.Stop()
		erase := func() wire.EraseReply {
			return orFatal(wire.Call(t.Context(), m.Endpoint(m.Tenant), m.Gate.Key.ID(), wire.Erase, wire.JobQuery{Job: job}))(t)
		}
		if rep := erase(); rep.Bytes > 0 || !slices.Contains(rep.Pending, m.Gate.Key.ID()) {
			t.Errorf("an erasure during the check gives %+v", rep)
		}
		m.Gate.Stop()
		m.Gate.Start()
		if v := firstVerdict(t, m.c, job, 5*time.Minute); v.Result != record.CheckPassed || v.Parts < 2 {
			t.Errorf("the verdict is %+v", v)
		}
		time.Sleep(2 * time.Minute)
		if rep := erase(); rep.Bytes > 0 || len(rep.Pending) > 0 {
			t.Errorf("after the verdict, the gateway still had %+v", rep)
		}
		m.Verify()
	})
}

// The provider crashes in the middle of a task, and resumes it after its restart.
func TestCrashedAttemptIsPaidUpToItsSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newEvidenceMesh(t, meshtest.Call.Honest)
		m.gateway.Each = time.Millisecond
		p, _ := meshtest.Adder(300, 1)
		uncut, _ := m.settle(p)
		time.Sleep(time.Minute)
		p.Pause = additionTime
		r := client.Request{Module: p.Wasm(), MaxPrice: meshtest.Price, MaxTotal: meshtest.Price, Retries: 1}
		job := submit(t, m.c, r)
		until(t, m.c, job, wire.Leased)
		time.Sleep(2 * time.Second)
		m.seller.Crash()
		time.Sleep(time.Minute)
		m.seller.Restart()
		watchToEnd(t, m.c, job)
		whole, parts := m.paidWork(uncut)[0], m.paidWork(job)
		if len(parts) != 2 || parts[0] < whole/10 || parts[0]+parts[1] != whole {
			t.Errorf("the attempts are paid for %d ns of work, and the task in one piece for %d", parts, whole)
		}
		verdicts := orFatal(m.c.Checks(t.Context(), job))(t).Verdicts
		if len(verdicts) != 2 || verdicts[0].Result != record.CheckPassed || verdicts[1].Result != record.CheckPassed {
			t.Errorf("the verdicts are %+v", verdicts)
		}
		m.Verify()
	})
}

// paidWork returns the work in each of a job's settlements.
func (m *evidenceMesh) paidWork(job record.Ref) (list []record.Work) {
	for row, err := range m.c.Query(m.t.Context(), wire.QueryRequest{Job: job, Kind: record.TypeSettle}) {
		must(m.t, err)
		list = append(list, orFatal(row.Open(0))(m.t).Value.Settle.Voucher.Value.Work)
	}
	return list
}
