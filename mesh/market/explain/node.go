package explain

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"idlemesh/ledger/account"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/market"
	"idlemesh/mesh/market/auction"
	"idlemesh/mesh/wire"
)

// A Node describes a provider's recent results on the market.
type Node struct {
	Node    record.NodeID `json:"node"`
	Now     string        `json:"now"` // current activity, or why the node is idle
	Chances []Opportunity `json:"chances"`
	Floors  []Floor       `json:"floors"` // highest floor first
}

// Values of Opportunity.Result.
const (
	Won     = "won"
	Outbid  = "outbid"
	LeftOut = "left out"
	GaveUp  = "gave up"
)

// An Opportunity is an auction that a node won or could have taken part in. Asks are per device-hour.
type Opportunity struct {
	Time   record.Millis `json:"unix_ms"`
	Job    record.Ref    `json:"job"`
	Result string        `json:"result"`
	Why    string        `json:"why,omitempty"`
	Ask    record.Amount `json:"ask_ucr"`
	WinsAt record.Amount `json:"wins_at_ucr"` // the highest ask that would have won; zero if none
	// Missed estimates what one task would have paid at WinsAt, based on the mean work of the job's tasks.
	Missed record.Amount `json:"missed_ucr"`

	device record.Device
}

// A Floor estimates how much more the node would have earned with a lower minimum price. It assumes that the node was
// free for every auction. The extra earnings come only from additional wins, because lowering a winning bid does not
// change what the winner is paid.
type Floor struct {
	Floor    record.Amount `json:"floor_ucr"`
	Auctions int           `json:"more_auctions"`
	Earned   record.Amount `json:"more_earned_ucr"`
}

// OfNode explains a node's market results since the given time. The caller passes the node's current offer as
// reported by the node itself, or nil if the node cannot be queried.
func OfNode(
	ctx context.Context, c *client.Client, id record.NodeID, own *wire.Offer, since record.Millis,
) (Node, error) {
	var gateways []record.NodeID
	for _, g := range c.Mesh().Value.Gateways {
		gateways = append(gateways, g.Key.ID())
	}
	list, err := records(ctx, c, gateways, wire.AuctionsRequest{Node: id, Window: record.Window{From: since}})
	if err != nil {
		return Node{}, err
	}
	n := Node{Node: id, Chances: []Opportunity{}, Floors: []Floor{}}
	for _, r := range list {
		if x := opportunityIn(r.Value, id); x.Result != "" {
			if x.Result == Outbid && c.IsTeam() {
				x.Why = "another device was faster, less busy or more reliable"
			}
			n.Chances = append(n.Chances, x)
		}
	}
	if err := n.estimateMissed(ctx, c, since); err != nil {
		return n, err
	}
	n.Now, err = n.state(ctx, c, own)
	return n, err
}

func opportunityIn(r auction.Record, id record.NodeID) Opportunity {
	x := Opportunity{Time: r.Time, Job: r.Job}
	if r.Loss != nil && r.Loss.Node == id {
		x.Result, x.Why = GaveUp, r.Loss.Why
	}
	if r.Census != nil {
		if i := slices.IndexFunc(r.Census.Out, func(o auction.Exclusion) bool { return o.Node == id }); i >= 0 {
			o := r.Census.Out[i]
			x.Result, x.Why, x.Ask, x.device = LeftOut, exclusionText(o), o.Ask, o.Device
			if slices.Equal(o.Why, []market.Reason{market.TooExpensive}) {
				x.WinsAt = o.FitsAt
			}
		}
	}
	if r.Round == nil {
		return x
	}
	for _, b := range r.Round.Bids {
		if b.Signed.By() != id {
			continue
		}
		x.Result, x.Ask, x.WinsAt, x.device = Outbid, b.Signed.Value.Ask, b.Result.WinsAt, b.Signed.Value.Device
		switch {
		case b.Result.Won:
			x.Result, x.Why = Won, ""
			return x
		case b.Result.Void:
			x.Result, x.Why = LeftOut, "its bid came late, or its window was too short"
		case x.WinsAt == 0:
			x.Why = "others were more reliable, nearer or longer idle: no ask would have won"
		default:
			x.Why = fmt.Sprintf("by %v cr an hour", x.Ask-min(x.Ask, x.WinsAt))
		}
	}
	return x
}

// estimateMissed fills in the Missed field of each lost auction, and estimates the earnings at lower floor prices.
func (n *Node) estimateMissed(ctx context.Context, c *client.Client, since record.Millis) error {
	var lost []*Opportunity
	for i, x := range n.Chances {
		if x.WinsAt > 0 {
			lost = append(lost, &n.Chances[i])
		}
	}
	if len(lost) == 0 {
		return nil
	}
	work, tasks := map[record.Ref]record.Work{}, map[record.Ref]record.Work{}
	for e, err := range c.Entries(ctx, wire.QueryRequest{Kind: record.TypeSettle, Since: since}) {
		if err != nil {
			return err
		}
		r := e.Value.Settle.Receipt.Value
		work[r.Job] += e.Value.Settle.Voucher.Value.Work
		if !r.Interim() { // An interim receipt covers only a part of its task.
			tasks[r.Job]++
		}
	}
	level, err := c.Level(ctx)
	if err != nil {
		return err
	}
	slices.SortFunc(lost, func(x, y *Opportunity) int { return cmp.Compare(y.WinsAt, x.WinsAt) })
	const steps = 5
	var f Floor
	counted := map[record.Ref]record.Work{}
	for i, x := range lost {
		if counted[x.Job]++; counted[x.Job] <= tasks[x.Job] { // a task that was auctioned twice pays only once
			x.Missed = account.Price(level, x.device.Rate(x.WinsAt), work[x.Job]/tasks[x.Job])
		}
		f = Floor{x.WinsAt, f.Auctions + 1, f.Earned + x.Missed}
		if i == len(lost)-1 || lost[i+1].WinsAt < x.WinsAt && f.Auctions*steps >= (len(n.Floors)+1)*len(lost) {
			n.Floors = append(n.Floors, f)
		}
	}
	return nil
}

// state describes what the node is currently doing.
func (n *Node) state(ctx context.Context, c *client.Client, own *wire.Offer) (string, error) {
	var offer *wire.Offer
	var listed wire.Offer
	for x, err := range c.Nodes(ctx) {
		if err != nil {
			return "", err
		}
		if x.ID == n.Node {
			offer, listed = cmp.Or(own, &x.Offer), x.Offer
		}
	}
	switch {
	case offer == nil && own != nil:
		return "idle: it runs, but the gateway has no advert of it · meshctl doctor", nil
	case offer == nil:
		return "idle: it does not run, or does not reach the gateway · meshctl node run", nil
	case offer.Leases > 0:
		return fmt.Sprintf("working: %d of %d slots are in use", offer.Leases, offer.Slots), nil
	case listed.State == wire.StateDelivering && offer.Open:
		return "delivering: it gets no new tasks, because " + listed.Why, nil
	case offer.Why != "":
		return "not on offer: " + offer.Why, nil
	case !offer.Open && len(offer.Windows) > 0:
		return "not on offer, or reserved, until " + offer.Windows[0].From.Time().Local().Format(time.DateTime), nil
	case !offer.Open:
		return "not on offer, or reserved, for the next 24 hours", nil
	case len(n.Chances) == 0:
		return "idle: on offer, but it has not been considered for any job", nil
	}
	last := n.Chances[len(n.Chances)-1]
	if last.Result == Won {
		return "idle: on offer; it won the last job it was considered for", nil
	}
	return fmt.Sprintf("idle: on offer; last considered for %s (%s: %s)", last.Job.JobID(), last.Result, last.Why), nil
}
