package market

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"idlemesh/ledger/record"
)

// newServer returns a book with one node that has a one-slot device for each ask.
func newServer(t *testing.T, change func([]record.Advert), asks ...record.Amount) (*testBook, record.NodeID) {
	w, ids := newTestBook(t, 1)
	var all []record.Advert
	for _, ask := range asks {
		a := asking(1, ask).Advert
		a.Seq = 1
		all = append(all, a)
	}
	if change != nil {
		change(all)
	}
	if err := w.Adverts(now, ids[0], all); err != nil {
		t.Fatal(err)
	}
	return w, ids[0]
}

// bidOn returns a node's bid on a set of devices, at the ask of the device with the given index.
func (w *testBook) bidOn(id record.NodeID, index int, set record.DeviceSet) Bid {
	c := w.DeviceCandidate(now, id, index)
	b := bid(c, c.Advert.Ask)
	b.Nonce = record.BidNonce(index, set, 1)
	return b
}

func TestEachDeviceHasItsOwnSlots(t *testing.T) {
	w, id := newServer(t, func(a []record.Advert) { a[1].Free = 0 }, 300_000, 100_000, 200_000)
	w.Enqueue(now, tasks(3)...)
	s := w.wantOneStep()
	if want := []record.DeviceSet{4, 1}; len(s.Tasks) != 2 || len(s.Ask) != 1 || !slices.Equal(s.Devices[id], want) {
		t.Fatalf("%d tasks are offered to devices %v of %d nodes, want 2 to %v",
			len(s.Tasks), s.Devices[id], len(s.Ask), want)
	}
	res := w.decide(s, []Bid{w.bidOn(id, 0, 1), w.bidOn(id, 1, 2), w.bidOn(id, 2, 4)})
	if len(res.Awards) != 2 || res.Awards[0].Bid.DeviceIndex() != 2 || res.Awards[1].Bid.DeviceIndex() != 0 {
		t.Fatalf("awards %+v, want devices 2 and 0, because nobody asked device 1", res.Awards)
	}
	lease := w.lease(res.Awards[0])
	w.Observe(now, lease)
	w.Observe(now, w.lease(res.Awards[1]))
	w.wantNoSteps("every device is busy")
	w.Observe(now, w.settle(lease, record.Exited))
	if s := w.wantOneStep(); !slices.Equal(s.Devices[id], []record.DeviceSet{4}) {
		t.Errorf("devices %v are asked after device 2 became free", s.Devices[id])
	}
}

func TestNodeWithOneDeviceIsAskedAsBefore(t *testing.T) {
	w, id := newServer(t, nil, 100_000, 100_000)
	a := good(1).Advert
	a.Seq = 2
	w.advertise(now, id, a)
	w.Enqueue(now, tasks(2)...)
	if s := w.wantOneStep(); s.Devices != nil || len(s.Tasks) != 1 {
		t.Errorf("%d tasks are offered to devices %v of a node that has given up its second device",
			len(s.Tasks), s.Devices)
	}
}

// The device that lost the task stays busy, which must not make the task wait for it.
func TestLostTaskMovesToAnotherDeviceOfTheOnlyNode(t *testing.T) {
	w, id := newServer(t, func(a []record.Advert) { a[0].Free = 0 }, 100_000, 100_000)
	lost := task()
	lost.Avoid = []record.NodeID{id}
	w.Enqueue(now, lost)
	if s := w.wantOneStep(); !slices.Equal(s.Devices[id], []record.DeviceSet{2}) {
		t.Errorf("devices %v are asked, want device 1", s.Devices[id])
	}
}

func TestGroupIsPricedByItsMostExpensiveDevice(t *testing.T) {
	w, id := newServer(t, func(a []record.Advert) { a[0].Device.VRAM = 1 << 30 }, 50_000, 300_000, 100_000, 200_000)
	two := tasks(2)
	for i := range two {
		two[i].Terms.Needs = record.Needs{GPUs: 2, VRAM: 8 << 30}
	}
	group := record.DevicesOf(2, 3)
	if o := w.OffersFor(now, two[0]); len(o) != 1 || o[0].Devices != group || o[0].Rate != 200_000 || o[0].Why != nil {
		t.Fatalf("offers %+v, want devices %v at 200000", o, group)
	}
	w.Enqueue(now, two...)
	s := w.wantOneStep()
	res := w.decide(s, []Bid{w.bidOn(id, 0, record.DevicesOf(0, 2)), w.bidOn(id, 3, group)})
	if len(s.Tasks) != 1 || len(res.Awards) != 1 || res.Awards[0].Bid.Devices() != group || res.Awards[0].Rate < 200_000 {
		t.Fatalf("awards %+v for %d tasks, want one of devices %v", res.Awards, len(s.Tasks), group)
	}
	w.Observe(now, w.lease(res.Awards[0]))
	for i := range 4 {
		if busy := w.DeviceCandidate(now, id, i).Busy; busy > 0 != group.Has(i) {
			t.Errorf("device %d has %d busy slots", i, busy)
		}
	}
	w.wantNoSteps("only one large device is free")
}

func TestTooFewGPUs(t *testing.T) {
	w, _ := newServer(t, func(a []record.Advert) { a[1].Free = 0 }, 100_000, 100_000)
	three := task()
	three.Terms.Needs.GPUs = 3
	if q := w.QuoteFor(now, three); q.Nodes != 1 || q.NoMatch == nil ||
		!strings.Contains(q.NoMatch.Error(), "1 has fewer than 3 GPUs") {
		t.Errorf("quote %+v", q)
	}
	if q := w.QuoteFor(now, task()); q.Nodes != 1 || q.Fits != 1 {
		t.Errorf("%d of %d nodes fit, want the node to count once", q.Fits, q.Nodes)
	}
}

func TestPoolTakesOneDeviceOfEachNode(t *testing.T) {
	w, _ := newServer(t, nil, 100_000, 100_000)
	if s, _ := w.Assemble(now, tasks(2), nil); s.Err == nil {
		t.Errorf("a pool of two was placed on one node: %+v", s)
	}
}

func TestOwnTasksSpreadOverDevices(t *testing.T) {
	w, id := newServer(t, func(a []record.Advert) {
		for i := range a {
			a[i].Slots, a[i].Free = 4, 4
		}
	}, 0, 0, 0)
	var got []int
	for i, s := range w.Claim(now, Holding{Owned: []record.NodeID{id}}, tasks(4)...).Steps {
		got = append(got, len(s.Tasks))
		if !slices.Equal(s.Devices[id], []record.DeviceSet{record.DevicesOf(i)}) {
			t.Errorf("step %d asks devices %v", i, s.Devices[id])
		}
	}
	if !slices.Equal(got, []int{2, 1, 1}) {
		t.Errorf("the devices get %v tasks", got)
	}
}

func TestIndexFindsLaterDevices(t *testing.T) {
	w, id := newServer(t, nil, 400_000, 1000)
	for i := range indexThreshold {
		w.advertise(now, wideID(i), good(1).Advert)
	}
	w.Enqueue(now, task())
	if s := w.wantOneStep(); w.index.buckets == nil || !slices.Equal(s.Devices[id], []record.DeviceSet{2}) {
		t.Errorf("devices %v are asked, want the cheapest of the market", s.Devices[id])
	}
}

func TestTooManyDevicesAreRefused(t *testing.T) {
	w, _ := newTestBook(t)
	for _, n := range []int{0, record.MaxDevices + 1} {
		if err := w.Adverts(now, id(1), slices.Repeat([]record.Advert{good(1).Advert}, n)); !errors.Is(err, ErrAdvert) {
			t.Errorf("%d devices: %v", n, err)
		}
	}
}
