package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/joblimits"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A Forecast says what would happen if a request were submitted now.
type Forecast struct {
	// MaxTotal and Limits are the job's limits, with the defaults applied.
	MaxTotal record.Amount
	Limits   record.Limits
	// Upload is the number of bytes that the gateway lacks, apart from those in Fetch.
	Upload uint64
	// Fetch is the number of bytes that the gateway lacks, and expects to make from files on the hub.
	Fetch uint64
	// Room is how many more bytes the account may store on the gateway before the job, or 0 if that is not known.
	Room uint64
	// Refusal is nil if the job would be accepted. It has the code Funds if the balance or the storage quota is too
	// small, NoMatch if no provider would ever take the job or no machine could verify it, and Invalid if the job exceeds
	// a fixed limit.
	Refusal error
	// Check says which tasks can be checked, and HasParts whether a task can be checked without repeating all of it.
	Check    record.CheckMode
	HasParts bool
	// CheckNote says why the job would not be checked, or in which case a task would not. It is otherwise empty.
	CheckNote string
	// Inexact is set if the job may use a device or kernels whose results differ from a CPU's. It then has no parts.
	Inexact bool

	body *record.Body // for Client.Declines
}

// Forecast hashes the request's inputs and asks whether the job would be accepted. Nothing is uploaded or charged.
func (c *Client) Forecast(ctx context.Context, r Request) (f Forecast, _ error) {
	if err := c.chooseKernels(ctx, &r); err != nil {
		return f, err
	}
	r.hashOnly = true
	if r.NoRetention {
		r.secret = random(32)
	}
	err := c.withBlobs(ctx, r, func(up *uploader, body record.Body) (err error) {
		f, err = c.forecast(ctx, r, body, false)
		if err == nil {
			f.body = &body
			f.Fetch = min(up.forecastFetch(ctx, r), f.Upload)
			f.Upload -= f.Fetch
			err = c.forecastChecks(ctx, r, body, &f)
		}
		return err
	})
	terms := c.terms(r, c.Gateway())
	f.MaxTotal, f.Limits = terms.MaxTotal, terms.Limits
	return f, err
}

// forecast returns the upload and the refusal of a job whose blobs are known. See wire.PreflightRequest.Wait.
func (c *Client) forecast(ctx context.Context, r Request, body record.Body, wait bool) (f Forecast, _ error) {
	ids, quote, err := c.quoteRequest(ctx, r)
	if err != nil {
		return f, err
	}
	q := preflightRequest(quote, body, wait)
	rpc := wire.Preflight
	if r.Pool {
		rpc = wire.PreflightPool
	}
	rep, err := wire.CallAny(ctx, c.picker, ids, rpc, q)
	if err != nil {
		return f, err
	}
	f.Upload, f.Room = rep.Upload, rep.Room
	// A job that never goes to the open market waits for the tenant's own nodes, however long that takes.
	if e := rep.Err; e != nil && (e.Code != wire.NoMatch || r.Overflow >= 0 && !c.fitsElsewhere(ctx, ids, rpc, q)) {
		f.Refusal = e
	}
	f.Refusal = cmp.Or(c.checkBalance(ctx, quote.Terms.MaxTotal), f.Refusal,
		joblimits.CheckTerms(quote.Terms), joblimits.CheckBody(quote.Terms, body))
	return f, nil
}

// preflightRequest builds the request that asks a gateway whether it would accept a job. It leaves out the blobs' keys.
func preflightRequest(quote wire.QuoteRequest, body record.Body, wait bool) wire.PreflightRequest {
	q := wire.PreflightRequest{Quote: quote, Wait: wait}
	for _, b := range body.Blobs() {
		q.Blobs = append(q.Blobs, record.Blob{Ref: b.Ref, Size: b.Size})
	}
	return q
}

// Declines returns the reason of each node whose offer fits a request, but whose owner's limits would keep it from
// bidding. Adverts do not show these limits. The forecast must be that of the same request.
func (c *Client) Declines(
	ctx context.Context, r Request, f Forecast, offers []wire.NodeOffer,
) (map[record.NodeID]string, error) {
	const maxConcurrent = 8
	ids, quote, err := c.quoteRequest(ctx, r)
	if err != nil || f.body == nil {
		return nil, err
	}
	var mu sync.Mutex
	reasons, asked := map[record.NodeID]string{}, map[record.NodeID]bool{}
	var asking errgroup.Group
	asking.SetLimit(maxConcurrent)
	for _, o := range offers {
		if asked[o.Node] || slices.ContainsFunc(o.Why, market.IsLasting) {
			continue
		}
		asked[o.Node] = true
		asking.Go(func() error {
			q := preflightRequest(quote, *f.body, false)
			q.Quote.Terms.Needs.Node = o.Node
			rep, err := wire.CallAny(ctx, c.picker, ids, wire.Preflight, q)
			if reason, declines := rep.OwnersLimit(); declines {
				mu.Lock()
				defer mu.Unlock()
				reasons[o.Node] = reason
			}
			return err
		})
	}
	if err := asking.Wait(); err != nil {
		return nil, err
	}
	return reasons, nil
}

// fitsElsewhere reports whether a gateway other than the first has a provider for the job, and so could be handed it.
func (c *Client) fitsElsewhere(
	ctx context.Context, ids []record.NodeID, rpc wire.RPC[wire.PreflightRequest, wire.PreflightReply],
	q wire.PreflightRequest,
) bool {
	if q.Quote.Terms.Needs.MaxRTT > 0 {
		return false
	}
	return slices.ContainsFunc(slices.DeleteFunc(c.picker.Order(ids)[1:], c.picker.Down), func(id record.NodeID) bool {
		var rep wire.PreflightReply
		err := c.picker.Call(ctx, id, func(ctx context.Context, id record.NodeID) (err error) {
			rep, err = wire.Call(ctx, c.endpoint, id, rpc, q)
			return err
		})
		return err == nil && (rep.Err == nil || rep.Err.Code != wire.NoMatch)
	})
}

// checkBalance returns an error if the account is known to have too few credits for a job's escrow.
func (c *Client) checkBalance(ctx context.Context, escrow record.Amount) error {
	b, err := c.Balance(ctx, c.ID())
	if err != nil || b.Free >= escrow {
		return nil
	}
	return &wire.Error{Code: wire.Funds, Next: "meshctl account show",
		Text: fmt.Sprintf("the account holds %v credits, %v are needed for --max-total", b.Free, escrow)}
}

// preflight implements Request.Preflight before the upload.
func (c *Client) preflight(ctx context.Context, r Request, body record.Body) error {
	if !r.Preflight {
		return nil
	}
	f, err := c.forecast(ctx, r, body, true)
	if err == nil && f.Refusal != nil {
		return fmt.Errorf("nothing was uploaded: %w", f.Refusal)
	}
	return err
}

// abandonIfRefused asks the gateways to delete a job's uploads if err says that the account cannot afford the job. A
// gateway that misses the request stops counting them after an hour.
func (c *Client) abandonIfRefused(ctx context.Context, uploads []record.Blob, gateways []record.NodeID, err error) {
	if len(uploads) == 0 || !wire.Is(err, wire.Funds) || wire.IsDiskFull(err) {
		return
	}
	var q wire.AbandonRequest
	for _, b := range uploads {
		q.Blobs = append(q.Blobs, b.Ref)
	}
	c.forgetUploads()
	for _, id := range slices.DeleteFunc(slices.Clone(gateways), c.picker.Down) {
		_ = c.picker.Call(ctx, id, func(ctx context.Context, id record.NodeID) error {
			_, err := wire.Call(ctx, c.endpoint, id, wire.Abandon, q)
			return err
		})
	}
}
