package dashboard

import (
	"context"
	"errors"
	"math"
	"net/http"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

type walletView struct {
	Mesh   string // empty in single-node mode
	Wallet *ledgerview.Wallet
}

// headerTimeout limits how long the header delays a page. An owner must be able to reclaim a machine while the mesh is
// down.
const headerTimeout = time.Second

func (d *Dashboard) wallet(r *http.Request) (any, error) {
	m, _, _ := localnode.JoinedMesh(d.user.Home) // The page's other parts report a damaged mesh file.
	v := walletView{Mesh: m.Value.Name}
	ctx, cancel := context.WithTimeout(r.Context(), headerTimeout)
	defer cancel()
	if cl, err := d.client(ctx); err == nil {
		if w, err := d.readWallet(ctx, cl); err == nil {
			v.Wallet = &w
		}
	}
	return v, nil
}

func (d *Dashboard) readWallet(ctx context.Context, cl *client.Client) (ledgerview.Wallet, error) {
	var nodes []record.NodeID
	if key, ok := localnode.ExistingKey(localnode.NodeKeyFile(d.user.Home)); ok {
		nodes = append(nodes, key.ID())
	}
	return ledgerview.WalletOf(ctx, cl, cl.ID(), nodes...)
}

// An overviewView has a section for each role of the home.
type overviewView struct {
	ledgerview.Wallet
	Mesh       string
	GetCredits string // how to get credits, if the home has none
	Selling    *nowView
	Income     any
	Jobs       []wire.JobInfo

	Devices, Free int
	Busy, Slots   uint64
	Operator      bool
	Withdrawals   int
}

const overviewJobs = 5

func (d *Dashboard) overview(r *http.Request) (any, error) {
	ctx := r.Context()
	cl, err := d.client(ctx)
	if err != nil {
		return nil, err
	}
	m, joined, errMesh := localnode.JoinedMesh(d.user.Home)
	v := overviewView{Mesh: m.Value.Name, Operator: joined && cl.IsOperator()}
	var errWallet, errJobs error
	v.Wallet, errWallet = d.readWallet(ctx, cl)
	v.Jobs, errJobs = collect(cl.Jobs(ctx, wire.JobsRequest{Limit: overviewJobs}), overviewJobs)
	nodes, errNodes := collect(cl.Nodes(ctx), math.MaxInt)
	if err := errors.Join(errMesh, errWallet, errJobs, errNodes); err != nil {
		return nil, err
	}
	reserve := localnode.ReservePrice(ctx, cl)
	for _, n := range perDevice(nodes) {
		v.Devices, v.Busy, v.Slots = v.Devices+1, v.Busy+uint64(n.Offer.Leases), v.Slots+uint64(n.Offer.Slots)
		if term.OfferState(n.Offer, reserve) == "free" {
			v.Free++
		}
	}
	if now, err := d.selling(ctx); err == nil && now.Offer != nil {
		v.Selling = &now
		if v.Income, err = d.earned(r, cl); err != nil {
			return nil, err
		}
	}
	if v.Wallet.Free == 0 && !cl.IsTeam() {
		v.GetCredits = localnode.HowToGetCredits(ctx, cl)
	}
	if v.Operator {
		pending, err := pendingWithdrawals(ctx, cl)
		v.Withdrawals = len(pending)
		return v, err
	}
	return v, nil
}

func perDevice(nodes []wire.NodeInfo) (all []wire.NodeInfo) {
	for _, n := range nodes {
		all = append(all, n.PerDevice()...)
	}
	return all
}
