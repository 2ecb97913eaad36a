package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
)

// Send submits a prepared job. It is idempotent. For a job with standbys, it fails over to them, and returns once two
// gateways have stored the job and its inputs, if two are reachable.
//
// An overloaded gateway refuses the job with an error for which [wire.RetryAfter] returns a time. Until then, Send
// returns such an error for every job without calling a gateway.
func (c *Client) Send(ctx context.Context, s Signed) (wire.Admitted, error) {
	if err := c.pause.check(); err != nil {
		return wire.Admitted{}, err
	}
	a, err := c.send(ctx, s)
	c.abandonIfRefused(ctx, s.uploads, s.Job.Value.Gateways(), err)
	return a, c.pause.observe(err)
}

func (c *Client) send(ctx context.Context, s Signed) (a wire.Admitted, err error) {
	terms := s.Job.Value
	if terms.Needs.Region != "" {
		c.rememberRegion(s.Job.Ref(), terms.Needs.Region)
	}
	if terms.HasParts() {
		c.inboxes.open(s.Job.Ref(), terms)
	}
	if !terms.Replicated() {
		return c.sendUnreplicated(ctx, s)
	}
	var first record.NodeID
	err = c.picker.Try(ctx, terms.Gateways(), func(ctx context.Context, id record.NodeID) (err error) {
		first = id
		if a, err = c.sendTo(ctx, id, s); errors.Is(err, blob.ErrFull) { // The next gateway may have space.
			return wire.Refuse(wire.Unavailable, err.Error())
		}
		return err
	})
	if err != nil {
		return a, err
	}
	// The job is running, so a failure here is not an error. Every standby also copies the job from the ledger.
	others := slices.DeleteFunc(terms.Gateways(), func(id record.NodeID) bool { return id == first })
	for _, id := range c.picker.Race(ctx, others) {
		second := func(ctx context.Context, id record.NodeID) error {
			_, err := c.sendTo(ctx, id, s)
			return err
		}
		if !c.picker.Down(id) && c.picker.Call(ctx, id, second) == nil {
			break
		}
	}
	return a, nil
}

// sendTo submits a job to one of its gateways. If that gateway cannot get the inputs from the others, sendTo uploads
// them.
func (c *Client) sendTo(ctx context.Context, id record.NodeID, s Signed) (wire.Admitted, error) {
	q := wire.JobRequest{Job: s.Job, Body: s.Body}
	a, err := wire.Call(ctx, c.endpoint, id, wire.Submit, q)
	if wire.IsNotUploaded(err) && s.upload != nil {
		if err := s.upload(ctx, id); err != nil {
			return a, err
		}
		return wire.Call(ctx, c.endpoint, id, wire.Submit, q)
	}
	return a, err
}

func (c *Client) sendUnreplicated(ctx context.Context, s Signed) (wire.Admitted, error) {
	to := s.Job.Value.Delegate
	if c.choice.pinned {
		to = c.Gateway()
	}
	return c.sendTo(ctx, to, s)
}

// defaultStandbys is the number of standbys of a job that names none. Two let the job outlive two gateways.
const defaultStandbys = 2

// standbys returns the gateways that may take over a job from its delegate.
func (c *Client) standbys(r Request, delegate record.NodeID) ([]record.NodeID, error) {
	all := c.gatewaysFrom(delegate)
	var named []record.NodeID
	for _, id := range r.Delegates {
		// The client chooses the delegate, so naming it is a mistake only if the client had no choice.
		if !slices.Contains(all, id) || id == delegate && (c.choice.pinned || len(all) == 1) {
			return nil, wire.Refuse(wire.Invalid,
				fmt.Sprintf("delegate %s: must be a gateway of this mesh other than %s", id.Short(), delegate.Short()))
		}
		if id != delegate && !slices.Contains(named, id) {
			named = append(named, id)
		}
	}
	if len(all) == 1 || len(named) > 0 {
		return named, nil
	}
	others := c.picker.Order(c.inRegion(all[1:], r.Needs.Region))
	return others[:min(len(others), defaultStandbys)], nil
}
