package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
)

// Manifest fetches the list of outputs of the task with receipt r.
func (c *Client) Manifest(ctx context.Context, r record.Receipt) (record.Manifest, error) {
	var m record.Manifest
	if r.Outputs == (record.Ref{}) {
		return m, nil
	}
	if err := c.fetch(ctx, r.Outputs, -1, nil); err != nil {
		return m, c.blobError("manifest", err)
	}
	sealed, err := c.blobs.Bytes(r.Outputs, record.MaxManifest)
	if err != nil {
		return m, c.blobError("manifest", err)
	}
	plain, err := c.opener.Open(sealed, wire.SealManifest)
	if err == nil {
		err = record.Decode(plain, &m)
	}
	if err != nil {
		return m, wire.Refuse(wire.Unverified, "manifest: "+err.Error())
	}
	c.downloads.list(r.Job, m)
	return m, nil
}

// Body fetches and decrypts the body (module, arguments and inputs) of one of this tenant's jobs.
func (c *Client) Body(ctx context.Context, j record.Job) (record.Body, error) {
	var body record.Body
	if err := c.fetch(ctx, j.Body, -1, nil); err != nil {
		return body, c.blobError("body", err)
	}
	sealed, err := c.blobs.Bytes(j.Body, record.MaxManifest)
	if err != nil {
		return body, c.blobError("body", err)
	}
	plain, err := c.opener.Open(sealed, wire.SealBody)
	if err == nil {
		err = record.Decode(plain, &body)
	}
	if err != nil {
		return body, wire.Refuse(wire.Unverified, "body: "+err.Error())
	}
	return body, nil
}

// Read writes a blob's content to w, starting at the given byte offset, and verifies the content against its hash. If
// the progress callback is not nil, it is called with the number of bytes received so far. An output file that is read
// from its start counts as downloaded, so the gateways no longer keep it beyond the job's retention.
func (c *Client) Read(ctx context.Context, b record.Blob, from uint64, w io.Writer, progress func(int64)) error {
	err := c.Preview(ctx, b, from, w, progress)
	if err == nil && from == 0 && b.Size > 0 {
		c.noteRead(b.Ref)
	}
	return err
}

// Preview is like Read for a caller that keeps no copy, so the blob does not count as downloaded.
func (c *Client) Preview(ctx context.Context, b record.Blob, from uint64, w io.Writer, progress func(int64)) error {
	if b.Size == 0 || from >= b.Size {
		return nil
	}
	if err := c.Fetch(ctx, b, progress); err != nil {
		return err
	}
	r, err := c.blobs.Get(b.Ref)
	if err != nil {
		return c.blobError("read blob", err)
	}
	defer r.Close()
	var at io.ReaderAt = r
	if b.Key != nil {
		if len(b.Key) != 32 {
			return wire.Refuse(wire.Unverified, "read blob: invalid key length")
		}
		at = blob.Decrypt(r, [32]byte(b.Key))
	}
	// The blob store verifies data in groups of this size, and needs no copy if a read covers a whole group. A file's
	// ReadFrom would read through its own small buffer instead.
	const groupBytes = 1 << 20
	rest := io.NewSectionReader(at, int64(from), int64(b.Size-from))
	_, err = io.CopyBuffer(struct{ io.Writer }{w}, rest, make([]byte, min(b.Size-from, groupBytes)))
	return err
}

// Fetch downloads a blob into the cache, unless it is there already. See Read for the callback.
func (c *Client) Fetch(ctx context.Context, b record.Blob, progress func(int64)) error {
	if b.Size == 0 {
		return nil
	}
	if err := c.fetch(ctx, b.Ref, int64(b.Size), progress); err != nil {
		return c.blobError("read blob", err)
	}
	return nil
}

// FetchAll downloads into the cache several blobs that one gateway has, without a round trip for each. The callback
// gets their total bytes so far.
func (c *Client) FetchAll(ctx context.Context, blobs []record.Blob, progress func(int64)) error {
	err := resume(ctx, progress, func(progress func(int64)) error {
		return c.fromAnyGateway(ctx, func(ctx context.Context, id record.NodeID) error {
			return c.blobs.FetchAll(ctx, blobs, progress, id)
		})
	})
	if err != nil {
		return c.blobError("read blob", err)
	}
	return nil
}

// Cache returns the store that holds the client's downloads. It is valid until Close.
func (c *Client) Cache() *blob.Store { return c.blobs }

func (c *Client) fetch(ctx context.Context, ref record.Ref, size int64, progress func(int64)) error {
	return resume(ctx, progress, func(progress func(int64)) error {
		return c.fromAnyGateway(ctx, func(ctx context.Context, id record.NodeID) error {
			return c.blobs.Fetch(ctx, ref, size, progress, id)
		})
	})
}

// fromAnyGateway downloads from the first gateway that has the data. It reports the data as missing only if every
// gateway said so. It retries for a while if some are down, or if one should have the data but lacks it, as after a
// full disk, because a standby may still be copying it.
func (c *Client) fromAnyGateway(ctx context.Context, fetch func(context.Context, record.NodeID) error) error {
	ids := c.gatewaysFrom(c.Gateway())
	if len(ids) == 1 {
		return fetch(ctx, ids[0])
	}
	// Only live gateways are polled at first. The others are then tried too, because one may have restarted.
	const standbyWait, copyWait = 2 * time.Second, 5 * time.Second
	began := time.Now()
	return Retry(ctx, func() error {
		var refused, missing, unreachable error
		for _, id := range c.picker.Order(ids) {
			err := errors.New("no response")
			if refused == nil || !c.picker.Down(id) || time.Since(began) > standbyWait {
				err = c.picker.Call(ctx, id, fetch)
			}
			switch {
			case errors.Is(err, blob.ErrMissing):
				refused, missing = cmp.Or(refused, err), err
			case errors.Is(err, blob.ErrDenied):
				refused = cmp.Or(refused, err)
			case err == nil || ctx.Err() != nil || !isConnectionError(err):
				return err
			default:
				unreachable = &wire.Error{Code: wire.Unavailable, Next: "try again when that gateway is back",
					Text: fmt.Sprintf("no reachable gateway has the data; gateway %s: %v", id.Short(), err)}
				if isUnanswered(err) {
					unreachable = unansweredError{unreachable}
				}
			}
		}
		if unreachable == nil && missing != nil && time.Since(began) < copyWait {
			return wire.Refuse(wire.Unavailable, "no gateway has the data yet")
		}
		return cmp.Or(unreachable, missing, refused)
	})
}

// blobError converts an error from package blob to a wire.Error with a code that callers can branch on.
func (c *Client) blobError(what string, err error) error {
	switch {
	case errors.Is(err, blob.ErrMissing):
		return &wire.Error{
			Code: wire.NotFound, Text: what + ": " + err.Error(),
			Next: "outputs are kept for the job's --retention; meshctl mesh status shows a gateway that cannot store them",
		}
	case errors.Is(err, blob.ErrDenied):
		return wire.Refuse(wire.Denied, what+": "+err.Error())
	case errors.Is(err, blob.ErrQuota):
		next := "use smaller inputs, free space with meshctl job erase or meshctl data rm, " +
			"or download the files of earlier jobs and wait until their --retention is over"
		if !c.IsTeam() {
			next = "add credits up to min_balance_ucr of meshctl mesh parameters, " + next
		}
		return &wire.Error{Code: wire.Funds, Text: what + ": " + err.Error() + ": its quota is used up", Next: next}
	case errors.Is(err, blob.ErrFull):
		return &wire.Error{
			Code: wire.Funds, Text: what + ": " + err.Error(),
			Next: "free up space on that disk and run the command again",
		}
	case errors.Is(err, net.ErrClosed): // broken connections also report net.ErrClosed
		return wire.Refuse(wire.Unavailable, what+": "+err.Error())
	}
	return fmt.Errorf("%s: %w", what, err)
}
