package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/earnings"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/market/explain"
	"idlemesh/mesh/provider/history"
	"idlemesh/mesh/provider/policy"
	"idlemesh/mesh/wire"
)

// The provider page covers this many days.
const days = 7

func daysAgo(n int) record.Millis { return record.At(time.Now().AddDate(0, 0, -n)) }

// withLocalNode passes the callback a direct connection to this home's node. The connection needs no gateway.
func (d *Dashboard) withLocalNode(
	ctx context.Context, use func(context.Context, *client.Client, record.NodeID) error,
) error {
	m, base, err := localnode.OwnMesh(d.user.Home)
	if err != nil {
		return err
	}
	return d.user.Own(ctx, m, base, use)
}

var errNoProvider = term.Usage("meshctl node run --provider", "the local node is not a provider")

func (d *Dashboard) offer(ctx context.Context) (o *wire.Offer, err error) {
	err = d.withLocalNode(ctx, func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		s, err := cl.Status(ctx, id)
		o = s.Offer
		return err
	})
	if err == nil && o == nil {
		err = errNoProvider
	}
	return o, err
}

// duties returns the node's work apart from its tasks. It is empty if the node is older or does not respond, which the
// part "now" reports.
func (d *Dashboard) duties(ctx context.Context) (rep wire.DutiesReply) {
	_ = d.withLocalNode(ctx, func(ctx context.Context, cl *client.Client, id record.NodeID) (err error) {
		rep, err = cl.Duties(ctx, id)
		return err
	})
	return rep
}

// slotsOfDuties returns how many slots the duties take on the device with an index.
func slotsOfDuties(duties []wire.Duty, device int) (slots uint32) {
	for _, x := range duties {
		if x.TakesSlot() && slices.Contains(x.Devices, device) {
			slots++
		}
	}
	return slots
}

func (d *Dashboard) nodeID() (record.NodeID, error) {
	key, err := identity.Open(localnode.NodeKeyFile(d.user.Home))
	if err != nil {
		return record.NodeID{}, err
	}
	return key.ID(), nil
}

// A nowView has no Offer if the home sells nothing.
type nowView struct {
	*wire.Offer
	Paused, Alone bool
	Running       bool
	TooExpensive  bool
	// Recomputing is the number of slots that deliveries and checks take.
	Recomputing uint32
}

// InUse returns the number of slots that tasks and recomputations take.
func (v nowView) InUse() uint32 { return v.Leases + v.Recomputing }

// selling returns an error only if the home's node runs but does not respond.
func (d *Dashboard) selling(ctx context.Context) (v nowView, err error) {
	m, joined, err := localnode.JoinedMesh(d.user.Home)
	v.Alone = !joined
	if _, v.Running = localnode.RunningPID(d.user.Home); err != nil || !v.Running {
		return v, err
	}
	if v.Offer, err = d.offer(ctx); errors.Is(err, errNoProvider) {
		return v, nil
	} else if err != nil {
		return v, err
	}
	v.Paused, v.TooExpensive = v.Why == policy.WhyPaused, term.TooExpensive(*v.Offer, m.Value.Params.Reserve)
	v.Recomputing = slotsOfDuties(d.duties(ctx).Duties, 0)
	if state := fmt.Sprint(v.State, v.Paused, v.InUse() > 0); d.state.Swap(state) != state {
		d.idle.stale.Store(true)
	}
	return v, nil
}

func (d *Dashboard) now(r *http.Request) (any, error) { return d.selling(r.Context()) }

type gpuView struct {
	wire.Device
	Busy, Slots uint64
	Memory      wire.MemoryUse
	// Reserved is the memory that new tasks cannot get. On a CPU, each tenant has a quota of its own instead.
	Reserved uint64
}

type gpusView struct {
	GPUs     []gpuView
	Standing *badge.Standing // nil in single-node mode, and until the ledger has been read
}

func (d *Dashboard) gpus(r *http.Request) (any, error) {
	var v gpusView
	// The part "now" reports a node that does not respond.
	_ = d.withLocalNode(r.Context(), func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		devices, err := cl.Devices(ctx, id)
		activity, _ := cl.Activity(ctx, id) // An older node measures nothing.
		duties, _ := cl.Duties(ctx, id)
		memory := append(activity.Memory, make([]wire.MemoryUse, len(devices))...)
		for i, x := range devices {
			o := x.Offer
			busy := o.Leases + slotsOfDuties(duties.Duties, i)
			v.GPUs = append(v.GPUs, gpuView{x, uint64(busy), uint64(o.Slots), memory[i],
				o.Device.VRAM - min(x.FreeVRAM, o.Device.VRAM)})
		}
		return err
	})
	c := d.conn.Load()
	if _, joined, _ := localnode.JoinedMesh(d.user.Home); len(v.GPUs) == 0 || !joined || c == nil || c.err != nil {
		return v, nil
	}
	standing, err := d.badge.get(d, r, staleWait, func(ctx context.Context) (s badge.Standing, _ error) {
		id, errID := d.nodeID()
		book, err := ledgerview.Badges(ctx, c.client, 0)
		if err = errors.Join(errID, err); err != nil {
			return s, err
		}
		_, now := book.Head()
		return book.Standing(id, now), nil
	})
	if err == nil {
		v.Standing = standing.Value
	}
	return v, nil
}

type resourcesView struct {
	Resources []term.Resource
	Problems  []wire.Problem
}

// resources returns the local node's resource use and health problems. The view is empty if the node cannot say.
func (d *Dashboard) resources(r *http.Request) (any, error) {
	var v resourcesView
	// The part "now" reports a node that does not respond, and an older node reports no resources.
	_ = d.withLocalNode(r.Context(), func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		use, err := cl.Resources(ctx, id)
		if err != nil {
			return err
		}
		health, err := cl.Health(ctx, id)
		v = resourcesView{term.Resources(use), health.Problems}
		return err
	})
	return v, nil
}

type runningView struct {
	Tasks    []wire.RunningTask
	Duties   []wire.Duty
	Names    directory
	Outdated bool
}

func (d *Dashboard) running(r *http.Request) (any, error) {
	v := runningView{Duties: d.duties(r.Context()).Duties}
	// The part "now" reports a node that does not respond.
	_ = d.withLocalNode(r.Context(), func(ctx context.Context, cl *client.Client, id record.NodeID) error {
		activity, err := cl.Activity(ctx, id)
		v.Tasks, v.Outdated = activity.Tasks, wire.IsUnknownRPC(err) && d.isProvider()
		return err
	})
	if c := d.conn.Load(); c != nil && c.err == nil && len(v.Tasks) > 0 {
		v.Names = lookUp(r.Context(), c.client, v.Tasks, func(t wire.RunningTask) record.NodeID { return t.Tenant })
	}
	return v, nil
}

type deliveriesView struct {
	Undelivered, AwaitingCheck string
	// Warning is set if the node is not for sale, and the ledger has yet to show whether an ended task is drawn.
	Warning string
}

// deliveries shows the tasks whose pay is not final, in the words of `node status`.
func (d *Dashboard) deliveries(r *http.Request) (any, error) {
	var v deliveriesView
	_, joined, _ := localnode.JoinedMesh(d.user.Home)
	key, hasNode := localnode.ExistingKey(localnode.NodeKeyFile(d.user.Home))
	c := d.conn.Load()
	if !joined || !hasNode || c == nil || c.err != nil { // The other parts report a mesh that cannot be reached.
		return v, nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), tick)
	defer cancel()
	draws, err := ledgerview.DrawsOf(ctx, c.client, key.ID())
	if err != nil {
		return deliveriesView{Undelivered: "unknown, because the ledger did not answer in time"}, nil
	}
	o, _ := d.offer(r.Context()) // A node that does not run is not for sale.
	forSale, duties := o != nil && o.Open, d.duties(r.Context())
	v.Undelivered, v.AwaitingCheck = draws.UndeliveredTextOf(forSale, duties.Duties), draws.AwaitingCheckText()
	if !forSale && duties.MayOwe > 0 && v.Undelivered == "" {
		v.Warning = ledgerview.DeliveryWarning(duties.MayOwe, c.client.IsTeam())
	}
	return v, nil
}

func (d *Dashboard) setAvailability(w http.ResponseWriter, r *http.Request) error {
	wish, ok := map[string]policy.OwnerCommand{
		"pause": policy.Pause, "drain": policy.Drain, "resume": policy.Sell,
	}[r.FormValue("wish")]
	if !ok {
		return term.Usage("", "the action must be pause, drain or resume")
	}
	return redirect(w, r, "/provider",
		d.withLocalNode(r.Context(), func(ctx context.Context, cl *client.Client, id record.NodeID) error {
			_, err := cl.Wish(ctx, id, uint8(wish))
			return err
		}))
}

type incomeView struct {
	earnings.Report
	Today record.Amount
	Bars  []bar
}

func (d *Dashboard) earned(r *http.Request, cl *client.Client) (any, error) {
	return d.income.get(d, r, staleWait, func(ctx context.Context) (v incomeView, _ error) {
		id, err := d.nodeID()
		if err != nil {
			return v, err
		}
		now := time.Now()
		since := earnings.Since(now, days)
		sold, err := cl.Sales(ctx, id, since, func(at record.Millis) {
			d.income.progress(uint64(at-since), uint64(record.At(now)-since))
		})
		if err != nil {
			return v, err
		}
		lines, err := localnode.ReadHistory(d.user.Home, since)
		v.Report = earnings.Summarize(sold, lines, now, days)
		for _, day := range v.Days {
			date, _ := time.Parse(time.DateOnly, day.Day)
			v.Today, v.Bars = day.Paid, append(v.Bars, bar{Name: date.Format("Mon 2"), Amount: day.Paid})
		}
		v.Bars = scaled(v.Bars)
		return v, err
	})
}

func (d *Dashboard) whyIdle(r *http.Request, cl *client.Client) (any, error) {
	return d.idle.get(d, r, staleWait, func(ctx context.Context) (n explain.Node, _ error) {
		id, err := d.nodeID()
		if err != nil {
			return n, err
		}
		// The error is ignored, because "the node is not running" is one of the explanations that the page can give.
		own, _ := d.offer(ctx)
		n, err = explain.OfNode(ctx, cl, id, own, daysAgo(1))
		n.Chances, n.Floors = newest(n.Chances, 5), n.Floors[:min(len(n.Floors), 3)]
		return n, err
	})
}

// newest returns the last n items of a list, in reverse order.
func newest[T any](list []T, n int) []T {
	list = slices.Clone(list[max(len(list)-n, 0):])
	slices.Reverse(list)
	return list
}

type deviceView struct {
	Curves          []curve
	HandBacks       []history.HandBack
	Median, Longest record.Millis
	Late            int
}

func (d *Dashboard) device(*http.Request) (any, error) {
	lines, err := localnode.ReadHistory(d.user.Home, daysAgo(days))
	report := earnings.Summarize(nil, lines, time.Now(), days)
	v := deviceView{HandBacks: newest(report.HandBacks, 5)}
	v.Median, v.Longest, v.Late = report.HandBackTimes()
	var at, celsius, watts []float64
	since := daysAgo(1)
	for _, l := range history.Combine(lines) {
		if l.At >= since && l.Celsius+l.Watts > 0 {
			at, celsius, watts = append(at, float64(l.At)), append(celsius, float64(l.Celsius)),
				append(watts, float64(l.Watts))
		}
	}
	if len(at) > 0 {
		clock := func(ms float64) string { return time.UnixMilli(int64(ms)).Format("Mon 15:04") }
		v.Curves = []curve{
			newCurve(clock, series{"Temperature, °C", at, celsius}), newCurve(clock, series{"Power, W", at, watts}),
		}
	}
	return v, err
}
