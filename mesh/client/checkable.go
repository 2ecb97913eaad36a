package client

import (
	"context"
	"slices"
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/sniff"
	"idlemesh/mesh/wire"
)

// askCheckable asks a gateway whether some machine could check a request's tasks, which means recomputing them. The
// request's features must have been chosen.
func (c *Client) askCheckable(
	ctx context.Context, r Request, body record.Body, wait bool,
) (rep wire.CheckableReply, _ error) {
	ids, quote, err := c.quoteOfTerms(r)
	if err != nil || quote.Terms.Check == record.Unchecked {
		return rep, err
	}
	if r.Exchanged > 0 {
		storage, err := wire.CallAny(ctx, c.picker, ids, wire.Preflight, preflightRequest(quote, body, false))
		if err != nil {
			return rep, err
		}
		if storage.Room > 0 && r.Exchanged > storage.Room {
			return wire.CheckableReply{No: true, Why: whyNoRoom}, nil
		}
	}
	q := wire.CheckableRequest{Job: preflightRequest(quote, body, wait), GatewayOnly: r.Overflow < 0}
	return wire.CallAny(ctx, c.picker, ids, wire.Checkable, q)
}

const whyNoRoom = "the gateway has no room to keep the gradients that the devices exchange"

func (r Request) declaresSize() bool {
	return r.Exchanged > 0 || wire.DeclaresSize(record.Job{Needs: r.Needs, Limits: r.Limits})
}

// mayExceedCheckers reports whether a request's tasks might be too large to check, so that a gateway must be asked.
func (r Request) mayExceedCheckers() bool { return r.declaresSize() || sniff.UsesDevice(r.Module) }

// chooseChecks marks a request as unchecked if no machine could check its tasks, so that its provider's pay does not
// wait for a check that never comes. It reports that through r.Unchecked, and returns an error instead if r.Verify is
// set.
func (c *Client) chooseChecks(ctx context.Context, r *Request, body record.Body) error {
	if r.uncheckable || !r.declaresSize() && (r.Unchecked == nil || !r.mayExceedCheckers()) {
		return nil
	}
	rep, err := c.askCheckable(ctx, *r, body, r.Preflight || r.Verify)
	if err != nil {
		return err
	}
	if r.Verify && rep.No {
		return rep.VerifyError()
	}
	// A lack of quota for the messages does not turn checks off. The gateway may well keep more than it can promise,
	// and a check that the tenant does not pay for need not be certain.
	r.uncheckable = rep.No && rep.Why != whyNoRoom
	// A market's tenants trust its gateway with every verdict, so only their quote mentions that gateway's own results.
	isTrusted := !c.IsTeam() && (rep.Why == wire.WhyOnlyGateway || rep.Why == wire.WhyAlsoGateway)
	if rep.Why != "" && !isTrusted && r.Unchecked != nil {
		r.Unchecked(rep.Why, r.uncheckable)
	}
	return nil
}

// CheckLimit asks a gateway on which of its providers a task of a job without filters could exceed every checker.
func (c *Client) CheckLimit(ctx context.Context, gateway record.NodeID) (wire.CheckLimitReply, error) {
	q := wire.QuoteRequest{Terms: c.terms(Request{MaxPrice: c.Mesh().Value.Params.Reserve}, gateway)}
	return wire.Call(ctx, c.endpoint, gateway, wire.CheckLimit, q)
}

// forecastChecks fills in how a request's tasks would be checked.
func (c *Client) forecastChecks(ctx context.Context, r Request, body record.Body, f *Forecast) error {
	rep, err := c.askCheckable(ctx, r, body, f.Refusal == nil && (r.mayExceedCheckers() || c.IsTeam()))
	terms := c.terms(r, c.Gateway())
	f.Inexact = terms.HasEvidence() && sniff.UsesDevice(r.Module) && !terms.IsExact()
	f.Check, f.CheckNote = terms.Check, rep.Why
	f.HasParts = terms.HasParts() && !f.Inexact && !rep.No && (!r.Service || r.servesInParts() && !rep.ExceedsGateway)
	switch {
	case rep.No:
		f.Check = record.Unchecked
		if r.Verify && f.Refusal == nil {
			f.Refusal = rep.VerifyError()
		}
	case rep.Why == wire.WhyOnlyGateway:
		f.Check, f.HasParts = record.Unchecked, false
	case terms.Check == record.Unchecked:
		f.CheckNote = "a job with secrets, without retention or with the audit mode none allows no checks"
	case r.Service && !f.HasParts && !r.Verify:
		const note = "the service has no parts, so a session that no node can repeat stays unchecked"
		f.CheckNote = strings.TrimSuffix(note+"; "+rep.Why, "; ")
	}
	return err
}

// servesInParts reports whether a service's responses can be checked individually, without repeating its whole session.
// That needs the module to run on one device, and the bundled chat module must also hold the whole model.
func (r Request) servesInParts() bool {
	isStage := slices.ContainsFunc(r.Args, func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return name == "-stage" || name == "--stage"
	})
	hasOwnKernels := r.Needs.Features&record.FeatureOwnKernels != 0
	return sniff.ExportsStep(r.Module) ||
		sniff.VerifiesParts(r.Module) && !hasOwnKernels && r.Needs.DeviceCount() == 1 && !r.Pool && !isStage
}
