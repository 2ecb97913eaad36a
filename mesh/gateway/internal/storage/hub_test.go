package storage

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/blob/hub"
	"idlemesh/mesh/blob/hub/hubtest"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/wire"
)

const partSize = wire.MinHubBlob

// A hubFixture has a hub whose file has three parts, of which a quota holds two.
type hubFixture struct {
	*fixture
	mock *hubtest.Hub
}

func newHubFixture(t *testing.T) hubFixture {
	f := hubFixture{newFixture(t, 0), hubtest.New(3 * partSize)}
	f.hub = hub.Client{URL: hubtest.URL, Transport: f.mock}
	f.quota = func() int64 { return 2 * partSize }
	f.budgets[f.alice.ID()], f.budgets[f.bob.ID()] = 1, 1
	return f
}

func (f hubFixture) part(i int64) wire.HubPart {
	return wire.HubPart{
		Excerpt: wire.Excerpt{Offset: i * partSize, Length: partSize},
		Blob:    record.Blob{Ref: blob.Sum(f.mock.Content[i*partSize:][:partSize]), Size: partSize},
	}
}

func (f hubFixture) ask(who identity.Key, parts ...wire.HubPart) error {
	q := wire.HubRequest{File: f.mock.File, Parts: parts}
	return f.fetchFromHub(f.t.Context(), wire.Caller{ID: who.ID()}, q, func(wire.HubProgress) error { return nil })
}

func TestFetchedBlobsCountAsUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newHubFixture(t)
		envtest.WantRefusal(t, "no credits", f.ask(envtest.NewKey(t), f.part(0)), wire.Funds)
		envtest.WantRefusal(t, "over the quota", f.ask(f.alice, f.part(2), f.part(1), f.part(0)), wire.Funds)
		f.wantCharged(f.alice, 2*partSize)
		envtest.Must(t, f.ask(f.alice, f.part(0)))
		if f.mock.Requests() != 1 || f.MayUse(f.bob.ID(), f.part(0).Blob.Ref) {
			t.Errorf("%d requests, or another tenant may use the blob", f.mock.Requests())
		}
		f.submit(f.alice, f.part(0).Blob, f.part(1).Blob)
		f.banned[f.bob.ID()] = true
		envtest.WantRefusal(t, "a banned key", f.ask(f.bob, f.part(2)), wire.Denied)
	})
}

func TestFetchNeitherGrantsNorRevealsAnotherTenantsBlob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newHubFixture(t)
		foreign, absent := f.part(0), f.part(0)
		foreign.Blob.Ref, absent.Blob.Ref = f.upload(f.alice, partSize).Ref, record.Ref{1}
		a, b := f.ask(f.bob, foreign), f.ask(f.bob, absent)
		if a == nil || fmt.Sprint(a) != fmt.Sprint(b) || f.mock.Requests() != 2 {
			t.Errorf("%v and %v, after %d requests", a, b, f.mock.Requests())
		}
		if f.MayUse(f.bob.ID(), foreign.Blob.Ref) || !f.stores(foreign.Blob) || f.stores(f.part(0).Blob) {
			t.Error("a failed fetch has changed the blobs or the access to them")
		}
	})
}

func TestFailedFetchesAreLimitedByTheHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newHubFixture(t)
		wrong := f.part(0)
		wrong.Excerpt.Offset++
		for range 2 * hubQuotas {
			envtest.WantRefusal(t, "a wrong offset", f.ask(f.alice, wrong), wire.NotFound)
		}
		envtest.WantRefusal(t, "one more", f.ask(f.alice, f.part(0)), wire.Funds)
		f.pass(time.Hour)
		envtest.Must(t, f.ask(f.alice, f.part(0)))
	})
}

func TestFetchesWaitForASlotAndShareTheirResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newHubFixture(t)
		for i := range byte(maxHubFetches) {
			f.hubUse.begin(record.NodeID{i})
		}
		var calls sync.WaitGroup
		for range 3 {
			calls.Go(func() {
				if err := f.ask(f.alice, f.part(0)); err != nil {
					t.Error(err)
				}
			})
		}
		time.Sleep(time.Minute)
		early := f.mock.Requests()
		for i := range byte(maxHubFetches) {
			f.hubUse.end(record.NodeID{i})
		}
		calls.Wait()
		if early != 0 || f.mock.Requests() != 1 {
			t.Errorf("%d requests without a slot, and %d in all", early, f.mock.Requests())
		}
	})
}

func TestInvalidFetchesAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newHubFixture(t)
		for name, change := range map[string]func(*wire.HubPart){
			"a negative offset": func(p *wire.HubPart) { p.Excerpt.Offset = -1 },
			"a huge offset":     func(p *wire.HubPart) { p.Excerpt.Offset = 1<<63 - 1 },
			"another size":      func(p *wire.HubPart) { p.Blob.Size++ },
			"a tiny part":       func(p *wire.HubPart) { p.Blob.Size, p.Excerpt.Length = 1, 1 },
			"a short key":       func(p *wire.HubPart) { p.Blob.Key = make([]byte, 16) },
			"an unknown type":   func(p *wire.HubPart) { p.Excerpt.Types = []string{"F32", "I32"} },
		} {
			p := f.part(0)
			change(&p)
			envtest.WantRefusal(t, name, f.ask(f.alice, p), wire.Invalid)
		}
		many := slices.Repeat([]wire.HubPart{f.part(0)}, wire.MaxHubParts+1)
		envtest.WantRefusal(t, "too many parts", f.ask(f.alice, many...), wire.Invalid)
		f.mock.File.Commit = "main"
		envtest.WantRefusal(t, "a branch", f.ask(f.alice, f.part(0)), wire.Invalid)
	})
}
