package fleet

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// maxAdvert limits the size of an advert in bytes, because a gateway stores thousands from untrusted nodes.
const maxAdvert = 8 << 10

// An offer is a provider's newest advert.
type offer struct {
	record.Advert
	more     []record.Advert // adverts of the provider's other devices
	key      record.PublicKey
	features record.Features
	supports record.Level // highest feature level of the provider's release
	uplinks  []record.NodeID
	received record.Millis
	from     net.Addr // the provider's address; nil if another gateway forwarded the advert
	// Until ignoredUntil, only an advert from the provider itself replaces this one.
	ignoredUntil record.Millis
	// The forwarded field holds the advert as it was received, if this gateway forwards it to others.
	forwarded *wire.FeatureAdvert
}

// Features returns the features in a provider's advert.
func (f *Service) Features(id record.NodeID) record.Features {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.offers[id].features
}

// advertise stores an advert without features, whose provider gets only the jobs that need none.
func (f *Service) advertise(ctx context.Context, c wire.Caller, q wire.AdvertRequest) (wire.Ack, error) {
	_, err := f.advertiseFeatures(ctx, c, wire.FeatureAdvert{Advert: q.Advert, Supports: record.OldestLevel})
	return wire.Ack{}, err
}

// advertiseFeatures stores a provider's latest advert, its features and its current round-trip time.
func (f *Service) advertiseFeatures(
	ctx context.Context, c wire.Caller, q wire.FeatureAdvert,
) (wire.AdvertReply, error) {
	if q.Advert.By() != c.ID {
		return wire.AdvertReply{}, wire.Refuse(wire.Denied, "advertise: the advert is signed by another node")
	}
	if err := f.admitted.check(ctx, q.Advert.By()); err != nil {
		return wire.AdvertReply{}, err
	}
	if err := f.routes.checkSoleHolder(ctx, c); err != nil {
		return wire.AdvertReply{}, err
	}
	err := f.acceptAdvert(q, c.Addr, len(q.Uplinks) > 0 && q.Uplinks[0] == f.env.ID)
	maxPrice := f.env.Params().Reserve
	f.mu.Lock()
	defer f.mu.Unlock()
	return wire.AdvertReply{Interval: advertInterval(len(f.offers)), MaxPrice: maxPrice}, err
}

// advertInterval returns the interval at which the given number of providers renew at most 150 adverts a second. It
// is a multiple of the shortest interval, because providers check at that period whether a renewal is due.
func advertInterval(providers int) record.Millis {
	return min(record.Millis(1+(providers-1)/1500)*wire.MinAdvertInterval, wire.MaxAdvertInterval)
}

// acceptAdvert adds an advert to the order book, and forwards it to the other gateways if asked to. The address
// is the provider's, or nil for a forwarded advert.
func (f *Service) acceptAdvert(q wire.FeatureAdvert, from net.Addr, forward bool) error {
	if len(q.Uplinks) > wire.MaxUplinks {
		return wire.Refuse(wire.Invalid,
			fmt.Sprintf("advertise: the advert lists %d uplinks, the limit is %d", len(q.Uplinks), wire.MaxUplinks))
	}
	if err := f.CheckKey(q.Advert.By()); err != nil {
		return err
	}
	adverts, err := f.checkAdverts(q)
	if err != nil {
		return wire.Refuse(wire.Invalid, "advertise: "+err.Error())
	}
	id := q.Advert.By()
	o := offer{Advert: adverts[0], more: adverts[1:], key: q.Advert.Key, features: q.Features, supports: q.Supports,
		uplinks: q.Uplinks, received: f.env.Now(), from: from}
	if forward {
		o.forwarded = new(q)
	}
	f.mu.Lock()
	if from == nil && f.offers[id].ignoredUntil > o.received {
		f.mu.Unlock()
		return nil
	}
	urgent := !o.renews(f.offers[id], f.env.Now())
	err = f.book.Adverts(f.env.Now(), id, adverts)
	if err == nil {
		f.offers[id] = o
		f.book.SetFeatures(id, q.Features)
		f.quotes.noteOffer()
		f.describeLocked(id)
		f.book.SetRTT(id, f.rtts.To(id))
		f.weighLocked(id, f.env.Now())
	}
	f.mu.Unlock()
	if err != nil {
		return wire.Refuse(wire.Invalid, "advertise: "+err.Error())
	}
	if forward {
		f.feeds.publish(q, urgent)
	}
	f.Wake()
	return nil
}

// checkAdverts validates the adverts of a provider's devices and returns them.
func (f *Service) checkAdverts(q wire.FeatureAdvert) (all []record.Advert, _ error) {
	for _, signed := range append([]record.Signed[record.Advert]{q.Advert}, q.More...) {
		switch a := signed.Value; {
		case len(signed.Raw()) > maxAdvert:
			return nil, fmt.Errorf("the advert has %d bytes, the limit is %d", len(signed.Raw()), maxAdvert)
		case signed.Key != q.Advert.Key || a.Seq != q.Advert.Value.Seq:
			return nil, errors.New("the adverts of the devices differ in their signer or sequence number")
		case a.Device.Speed > a.Proven(signed.Key, f.env.MeshFile.Params):
			return nil, fmt.Errorf(
				"the advertised speed (%d ‰ of the reference GPU) is not supported by the node's benchmark result",
				a.Device.Speed)
		}
		all = append(all, signed.Value)
	}
	return all, nil
}

// isOpen reports whether an advert's device is for sale now.
func isOpen(a record.Advert, now record.Millis) bool {
	return len(a.Windows) > 0 && a.Windows[0].Has(now)
}

// HasAdvert reports whether a provider has an unexpired advert.
func (f *Service) HasAdvert(id record.NodeID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.offers[id].Expires > f.env.Now()
}

func (f *Service) expireOffers(now record.Millis) {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.offers, func(_ record.NodeID, o offer) bool { return max(o.Expires, o.ignoredUntil) < now })
	for id := range f.subjects {
		if f.offers[id].Expires < now {
			delete(f.subjects, id)
			f.regions.Forget(id)
		}
	}
}

// Providers lists the providers that have an advert.
func (f *Service) Providers() []record.NodeID {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Collect(maps.Keys(f.offers))
}

// sharedFeatures handles the SharedFeatures RPC.
func (f *Service) sharedFeatures(context.Context, wire.Caller, wire.Ack) (record.Features, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	shared := record.AllFeatures
	for _, o := range f.offers {
		shared &= o.features
	}
	return shared, nil
}
