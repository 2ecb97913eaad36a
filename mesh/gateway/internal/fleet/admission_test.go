package fleet

import (
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/gateway/internal/env"
	"idlemesh/mesh/gateway/internal/envtest"
	"idlemesh/mesh/market/workload"
	"idlemesh/mesh/wire"
)

func TestInvalidAdvertsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		for name, change := range map[string]func(*record.Advert){
			"a speed above the benchmark": func(a *record.Advert) { a.Device.Speed++ },
			"no benchmark":                func(a *record.Advert) { a.Bench = nil },
			"too many bytes":              func(a *record.Advert) { a.Grade = []string{strings.Repeat("x", maxAdvert)} },
			"an old sequence number":      func(a *record.Advert) { a.Seq-- },
		} {
			p := f.provider(100_000)
			change(&p.advert)
			envtest.WantRefusal(t, name, p.advertise(), wire.Invalid)
		}
		p, other := f.newBidder(100_000), f.newBidder(100_000)
		own, foreign := p.nextAdvert(), other.nextAdvert()
		envtest.WantRefusal(t, "another node's advert", p.send(foreign), wire.Denied)
		own.More = append(own.More, foreign.Advert)
		envtest.WantRefusal(t, "another node's device", p.send(own), wire.Invalid)
		foreign.Uplinks = make([]record.NodeID, wire.MaxUplinks+1)
		envtest.WantRefusal(t, "too many uplinks", other.send(foreign), wire.Invalid)
		if f.HasAdvert(p.ID()) || f.HasAdvert(other.ID()) {
			t.Error("a refused advert is in the order book")
		}
	})
}

func TestAdvertExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		p := f.provider(100_000)
		for _, want := range []bool{true, false} {
			time.Sleep(29 * time.Second)
			f.Expire(f.env.Now())
			if f.HasAdvert(p.ID()) != want || f.Advertises(p.ID(), p.advert.Device) != want || len(f.listed()) > 0 != want {
				t.Errorf("want the provider to be on offer: %v", want)
			}
		}
	})
}

func TestInvitedOnlyMeshAdmitsWhomTheKeepersConfirm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, func(m *record.Mesh) { m.Params.Access.InvitedOnly = true })
		p := f.newBidder(100_000)
		var member atomic.Bool
		envtest.Answer(f.mesh.Keeper, wire.Admission, func(q wire.BalanceRequest) (wire.Ack, error) {
			if q.Of != p.ID() || !member.Load() {
				return wire.Ack{}, wire.Refuse(wire.Denied, "not invited")
			}
			return wire.Ack{}, nil
		})
		envtest.WantRefusal(t, "a stranger", p.advertise(), wire.Denied)
		for name, forget := range map[string]func(){
			"an old confirmation": func() { time.Sleep(admissionTTL * time.Millisecond) },
			"a released node": func() {
				f.apply(f.tenant.ID(), record.Entry{Kind: record.TypeOwn, Own: &record.Own{Let: p.ID()}})
			},
		} {
			member.Store(true)
			envtest.Must(t, p.advertise())
			member.Store(false)
			envtest.Must(t, p.advertise()) // The confirmation is cached.
			forget()
			envtest.WantRefusal(t, name, p.advertise(), wire.Denied)
		}
	})
}

func TestBansHoldUntilTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		banned, other := f.provider(100_000), f.provider(200_000)
		d := f.oneTask()
		hash := workload.Identify([]byte(testModule)).Hash
		for i, ban := range []record.Ban{{Key: banned.ID()}, {Module: hash}} {
			envtest.Must(t, f.CheckJob(f.tenant.ID(), d.Body.Module))
			ban.N = uint32(i + 1)
			ban.Reason = "abuse"
			ban.Until = f.env.Now() + 60_000
			f.apply(f.mesh.Keeper.ID(), record.Entry{Kind: record.TypeBan, Ban: &ban})
		}
		envtest.WantRefusal(t, "a banned provider", banned.advertise(), wire.Denied)
		envtest.WantRefusal(t, "a banned tenant", f.CheckJob(banned.ID(), record.Blob{}), wire.Denied)
		envtest.WantRefusal(t, "a banned module", f.CheckJob(f.tenant.ID(), d.Body.Module), wire.Denied)
		envtest.Must(t, f.CheckJob(f.tenant.ID(), record.Blob{}))
		f.award(d, other) // The advert from before the ban is still in the book.

		time.Sleep(time.Minute)
		envtest.Must(t, banned.advertise())
		envtest.Must(t, f.CheckJob(banned.ID(), d.Body.Module))
	})
}

func TestSuspendedProviderWinsNothingUntilItIsReinstated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		cheap := f.provider(100_000)
		f.Suspend(cheap.ID(), f.env.Now()+env.Day)
		if state := f.listed()[0].Offer.State; state != "suspended" {
			t.Errorf("the provider is listed as %q", state)
		}
		f.award(f.oneTask(), f.provider(200_000))
		f.Reinstate(cheap.ID())
		f.award(f.oneTask(), cheap)
	})
}

func TestCheckerHasAnotherOwnerAndAnyPrice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		accused, sibling, stranger := f.provider(100_000), f.provider(100_000), f.provider(100*record.Credit)
		f.own(record.NodeID{1}, accused)
		f.own(record.NodeID{1}, sibling)
		got := f.Checkers(f.oneTask().Job, accused.ID())
		if len(got) != 1 || got[0].Key != stranger.PublicKey() || !got[0].IsFree {
			t.Errorf("got %+v, want only the stranger", got)
		}
	})
}
