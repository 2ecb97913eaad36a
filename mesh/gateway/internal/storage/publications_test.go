package storage

import (
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

// model uploads a model of the first tenant, and returns its publication.
func (f *fixture) model() wire.Publication {
	f.mesh.Fund(f.alice.ID(), f.alice.ID(), 1)
	weights := public(f.upload(f.alice, 100))
	return wire.Publication{Name: "model", Licence: "MIT", At: f.env.Now(), Blobs: []record.Blob{weights}}
}

func (f *fixture) publish(signer, caller identity.Key, p wire.Publication) error {
	q := wire.PublishRequest{Model: envtest.Sign(f.t, signer, p)}
	_, err := f.publishModel(f.t.Context(), wire.Caller{ID: caller.ID()}, q)
	return err
}

func (f *fixture) wantListed(want int) {
	f.t.Helper()
	if got := len(envtest.Collect(f.t, f.listPublications, f.bob.ID(), wire.Ack{})); got != want {
		f.t.Errorf("%d models are listed, want %d", got, want)
	}
}

func TestPublicationsAreValidatedAndLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		valid := f.model()
		envtest.Must(t, f.publish(f.alice, f.alice, valid))
		for name, change := range map[string]func(*wire.Publication){
			"no licence":         func(p *wire.Publication) { p.Licence = "" },
			"a long name":        func(p *wire.Publication) { p.Name = strings.Repeat("x", env.MaxLabel+1) },
			"a long description": func(p *wire.Publication) { p.Description = make([]byte, maxPublicationSize) },
			"a future date":      func(p *wire.Publication) { p.At += 2 * env.Day },
			"an older version":   func(p *wire.Publication) { p.At-- },
			"an encrypted blob":  func(p *wire.Publication) { p.Blobs = []record.Blob{private(100)} },
			"another's blob":     func(p *wire.Publication) { p.Blobs = []record.Blob{public(f.upload(f.bob, 5))} },
		} {
			p := valid
			change(&p)
			envtest.WantRefusal(t, name, f.publish(f.alice, f.alice, p), wire.Invalid)
		}
		envtest.WantRefusal(t, "another's signature", f.publish(f.alice, f.bob, valid), wire.Denied)
		envtest.WantRefusal(t, "no credits", f.publish(f.bob, f.bob, valid), wire.Funds)

		for i := range byte(maxPublicationsEach - 1) {
			f.published.all[record.Ref{i}] = envtest.Sign(t, f.alice, valid)
		}
		envtest.Must(t, f.publish(f.alice, f.alice, valid))
		valid.Name = "another"
		envtest.WantRefusal(t, "one model too many", f.publish(f.alice, f.alice, valid), wire.Funds)
	})
}

func TestOnlyItsPublisherOrABanRemovesAModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, 0)
		p := f.model()
		envtest.Must(t, f.publish(f.alice, f.alice, p))
		f.restart()
		f.RenewPublications(t.Context())
		if _, err := f.Erase(f.submit(f.bob, p.Blobs...)); err != nil || !f.Has(p.Blobs) {
			t.Errorf("the model has not survived the erasure of a job that uses it: %v", err)
		}
		q := wire.UnpublishRequest{Name: p.Name}
		_, err := f.unpublishModel(t.Context(), wire.Caller{ID: f.bob.ID()}, q)
		envtest.WantRefusal(t, "removing another's model", err, wire.NotFound)
		f.wantListed(1)

		f.banned[f.alice.ID()] = true
		f.wantListed(0)
		envtest.WantRefusal(t, "a banned publisher", f.publish(f.alice, f.alice, p), wire.Denied)
		clear(f.banned)

		_, err = f.unpublishModel(t.Context(), wire.Caller{ID: f.alice.ID()}, q)
		envtest.Must(t, err)
		f.restart()
		f.wantListed(0)
	})
}
