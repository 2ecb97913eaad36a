package gateway

import (
	"testing"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/wire"
)

// The body of a job from an account without funds is not stored.
func TestUnfundedJobIsNotStored(t *testing.T) {
	c := newTestMesh(t)
	q := c.request(0)
	j := q.Job.Value
	q.Job = sign(t, newKey(t), j)
	c.gateway.Uploaded(q.Job.By(), module.Ref)
	if _, err := c.submit(q); !wire.Is(err, wire.Funds) {
		t.Errorf("unfunded job: got %v, want a Funds error", err)
	}
	if c.blobs.Has(j.Body) {
		t.Error("its body is on disk")
	}
}

// Only tenants with credits and providers with a lease may upload.
func TestUploadPermissions(t *testing.T) {
	c := newTestMesh(t)
	v := &fakeProvider{ask: 1000}
	v.open(c)
	if !c.gateway.MayWrite(c.tenant.ID()) {
		t.Error("a tenant with credits cannot upload")
	}
	if c.gateway.MayWrite(record.NodeID{9}) || c.gateway.MayWrite(v.key.ID()) {
		t.Error("an unknown peer or a provider without a lease can upload")
	}
	q := c.request(0)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	c.end(q)
	if !c.gateway.MayWrite(v.key.ID()) {
		t.Error("a provider with a lease cannot upload")
	}
}

// An attacker who obtains another tenant's sealed body can neither run it nor see its name, even after a restart.
func TestStolenBodyIsRejected(t *testing.T) {
	c, thief := newTestMesh(t), newKey(t)
	c.append(record.Entry{
		Kind: record.TypeDeposit, Idem: record.Ref{2},
		Deposit: &record.Deposit{To: thief.ID(), Amount: record.Credit, External: "y"},
	})
	q := c.history(1)[0]
	q.Job = sign(t, thief, q.Job.Value)
	g := c.restart()
	if _, err := g.submit(t.Context(), wire.Caller{ID: thief.ID()}, q); !wire.Is(err, wire.Denied) {
		t.Errorf("submit: %v", err)
	}
	c.append(jobEntry(q.Job))
	if j, err := g.find(t.Context(), q.Job.Ref()); err != nil || j.info().Name != "" {
		t.Errorf("a job written directly to the ledger reveals the body's name, or the lookup failed: %v", err)
	}
}

// A provider cannot hand its tenant another tenant's blob by listing it as an output.
func TestAnotherJobsBlobIsNoOutput(t *testing.T) {
	c := newTestMesh(t)
	ref, err := c.blobs.PutBytes([]byte("secret"))
	if err != nil {
		t.Fatal(err)
	}
	if err := c.gateway.storage.Retain(record.Ref{7}, c.gateway.env.Now()+env.Day, ref); err != nil {
		t.Fatal(err)
	}
	v := &fakeProvider{ask: 1000, stdout: record.Blob{Ref: ref, Size: 6}}
	v.open(c)
	q := c.request(0)
	if _, err := c.submit(q); err != nil {
		t.Fatal(err)
	}
	if _, last := c.end(q); last.Reason == record.Finished || c.gateway.MayRead(c.tenant.ID(), ref) {
		t.Errorf("the job ended with %v, or its tenant may read the blob", last.Reason)
	}
}

// A gateway that is behind the ledger passes the first check, and learns of the victim's job only when it appends.
func TestStolenBodyIsRejectedAfterTheAppend(t *testing.T) {
	c, thief := newTestMesh(t), newKey(t)
	c.append(record.Entry{
		Kind: record.TypeDeposit, Idem: record.Ref{2},
		Deposit: &record.Deposit{To: thief.ID(), Amount: record.Credit, External: "y"},
	})
	victim := c.request(0)
	stolen := wire.JobRequest{Job: sign(t, thief, victim.Job.Value), Body: victim.Body}
	body, err := c.gateway.openRequest(stolen)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.submit(victim); err != nil {
		t.Fatal(err)
	}
	if _, err := c.gateway.admit(t.Context(), stolen, body); !wire.Is(err, wire.Denied) {
		t.Errorf("admit: %v", err)
	}
	if c.gateway.MayRead(thief.ID(), body.Module.Ref) {
		t.Error("the thief may read the victim's module")
	}
}
