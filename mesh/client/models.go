package client

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/wire"
)

// listTimeout limits how long one gateway can delay a list of publications.
const listTimeout = 10 * time.Second

// Publish uploads the inputs as public blobs to every gateway, and has each list p with those blobs, in their order. It
// returns the publication if any gateway has it, and an error if any has not. Repeating it is safe.
func (c *Client) Publish(
	ctx context.Context, p wire.Publication, inputs []Input, progress func(what string, done, total int64),
) (signed record.Signed[wire.Publication], failed error) {
	r := Request{Progress: progress}
	for _, in := range inputs {
		in.Public = true
		r.Inputs = append(r.Inputs, in)
	}
	err := c.withBlobs(ctx, r, func(up *uploader, body record.Body) error {
		up.blobs, p.Blobs, p.At = up.blobs[1:], nil, record.At(c.now()) // The first blob is the request's empty module.
		for _, in := range body.Inputs {
			p.Blobs = append(p.Blobs, in.Blob)
		}
		model, err := record.Sign(c.key, p)
		if err != nil {
			return err
		}
		for _, id := range c.gatewaysFrom(c.Gateway()) {
			if _, err = up.finish([]record.NodeID{id}); err == nil {
				_, err = wire.Call(ctx, c.endpoint, id, wire.Publish, wire.PublishRequest{Model: model})
			}
			failed = errors.Join(failed, gatewayError(id, err))
			if err == nil {
				signed = model
			}
		}
		return nil
	})
	return signed, cmp.Or(err, failed)
}

func gatewayError(id record.NodeID, err error) error {
	if err != nil {
		return fmt.Errorf("gateway %s: %w", id.Short(), err)
	}
	return nil
}

// Unpublish removes one of this key's publications from every gateway. The error is wire.NotFound if none has it.
func (c *Client) Unpublish(ctx context.Context, name string) (failed error) {
	missing := error(wire.Refuse(wire.NotFound, fmt.Sprintf("this key has published no model named %q", name)))
	for _, id := range c.gatewaysFrom(c.Gateway()) {
		_, err := wire.Call(ctx, c.endpoint, id, wire.Unpublish, wire.UnpublishRequest{Name: name})
		if err == nil {
			missing = nil
		} else if !wire.Is(err, wire.NotFound) && !wire.IsUnknownRPC(err) { // The node may lack the role.
			failed = errors.Join(failed, gatewayError(id, err))
		}
	}
	return cmp.Or(failed, missing)
}

// Published is the newest version of a published model.
type Published struct {
	wire.Listing
	Gateways []record.NodeID // those that hold this version
}

// Publications merges the published models of all gateways that respond, and sorts them by name and publisher. It fails
// only if none responds.
func (c *Client) Publications(ctx context.Context) ([]Published, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	ids := c.gatewaysFrom(c.Gateway())
	if up := slices.DeleteFunc(slices.Clone(ids), c.picker.Down); len(up) > 0 {
		ids = up
	}
	lists, errs := make([][]wire.Listing, len(ids)), make([]error, len(ids))
	var asking sync.WaitGroup
	for i, id := range ids {
		asking.Go(func() { lists[i], errs[i] = collect(wire.Stream(ctx, c.picker, id, wire.Publications, wire.Ack{})) })
	}
	asking.Wait()
	if len(ids) > 0 && !slices.Contains(errs, nil) {
		return nil, errs[0]
	}
	var all []Published
	for i, list := range lists {
		for _, l := range list {
			all = append(all, Published{l, []record.NodeID{ids[i]}})
		}
	}
	return mergeListings(all), nil
}

func mergeListings(all []Published) (merged []Published) {
	byName := func(a, b Published) int {
		x, y := a.Model.By(), b.Model.By()
		return cmp.Or(cmp.Compare(a.Model.Value.Name, b.Model.Value.Name), bytes.Compare(x[:], y[:]))
	}
	slices.SortStableFunc(all, func(a, b Published) int {
		return cmp.Or(byName(a, b), cmp.Compare(b.Model.Value.At, a.Model.Value.At))
	})
	for _, p := range all {
		if len(merged) == 0 || byName(merged[len(merged)-1], p) != 0 {
			merged = append(merged, p)
		} else if last := &merged[len(merged)-1]; last.Has(p.Model.Value.Blobs) {
			last.Gateways = append(last.Gateways, p.Gateways...)
			last.Warm = append(last.Warm, slices.DeleteFunc(p.Warm, func(w wire.WarmCopy) bool {
				return slices.ContainsFunc(last.Warm, func(known wire.WarmCopy) bool { return known.Node == w.Node })
			})...)
		}
	}
	return merged
}

// Has reports whether the model consists of exactly these blobs.
func (p Published) Has(blobs []record.Blob) bool {
	return slices.EqualFunc(p.Model.Value.Blobs, blobs, func(a, b record.Blob) bool { return a.Ref == b.Ref })
}

// gatewaysWithInputs returns the gateways that could admit a job and hold all of its stored inputs.
func (c *Client) gatewaysWithInputs(r Request) ([]record.NodeID, error) {
	ids, err := c.gatewaysFor(r.Needs)
	for _, in := range r.Inputs {
		if in.Stored == nil || err != nil {
			continue
		}
		lacks := func(id record.NodeID) bool { return !slices.Contains(in.Stored.Gateways, id) }
		ids = slices.DeleteFunc(slices.Clone(ids), lacks)
		switch {
		case len(ids) > 0:
		case in.Stored.Files != nil || !in.Stored.Blob.Public():
			err = &wire.Error{Code: wire.NotFound, Text: "no gateway that could take the job holds its input " + in.Name,
				Next: "download the earlier job's outputs, and use those files"}
		default:
			err = &wire.Error{Code: wire.NotFound, Text: "no gateway that could take the job holds the published model",
				Next: "ask its publisher to run meshctl models publish again"}
		}
	}
	return ids, err
}

// Benchmarks returns the benchmarks of a provider's devices.
func (c *Client) Benchmarks(ctx context.Context, node record.NodeID) ([]record.Bench, error) {
	r, err := wire.Call(ctx, c.endpoint, c.Gateway(), wire.Benchmarks, wire.BenchmarksRequest{Node: node})
	return r.Devices, err
}
