package node_test

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// withInputs returns a job that is checked before its upload, with an input of 100 kB for each byte of fills.
func withInputs(fills string) client.Request {
	r := steps(1)
	r.Preflight, r.MaxTotal = true, meshtest.Price
	for _, fill := range []byte(fills) {
		r.Inputs = append(r.Inputs, client.Input{Name: string(fill), Open: func() (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(bytes.Repeat([]byte{fill}, 100_000))), nil
		}})
	}
	return r
}

func meshWithQuota(t *testing.T, quota int64, sellers ...*meshtest.Node) *meshtest.Mesh {
	m := meshtest.New(t, sellers...)
	m.Gate.Stop()
	m.Gate.Config.Quota = quota
	m.Gate.Start()
	return m
}

func TestHopelessJobIsRefusedBeforeItsUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshWithQuota(t, 350_000, seller(10, 0))
		c := m.FundedClient()
		time.Sleep(time.Minute)
		for name, tc := range map[string]struct {
			inputs string
			change func(*client.Request)
			code   wire.Code
		}{
			"quota":         {"abcd", func(*client.Request) {}, wire.Funds},
			"balance":       {"a", func(r *client.Request) { r.MaxTotal = 100 * meshtest.Price }, wire.Funds},
			"device memory": {"a", func(r *client.Request) { r.Needs.VRAM = 1 << 50 }, wire.NoMatch},
			"task memory":   {"a", func(r *client.Request) { r.Limits.Memory = 4 << 30 }, wire.NoMatch},
		} {
			r := withInputs(tc.inputs)
			tc.change(&r)
			if _, err := c.Submit(t.Context(), r); !wire.Is(err, tc.code) {
				t.Errorf("%s: Submit = %v", name, err)
			}
			f := orFatal(c.Forecast(t.Context(), r))(t)
			want := uint64(len(r.Module) + 100_000*len(tc.inputs))
			if !wire.Is(f.Refusal, tc.code) || f.Upload != want {
				t.Errorf("%s: Forecast = %+v, want an upload of %d bytes", name, f, want)
			}
		}
		until(t, c, submit(t, c, withInputs("xyz")), wire.Settled)
		if f := orFatal(c.Forecast(t.Context(), withInputs("xyz")))(t); f.Refusal != nil || f.Upload != 0 {
			t.Errorf("the same job again: %+v", f)
		}
	})
}

func TestUploadOfARefusedJobIsDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshWithQuota(t, 350_000, seller(10, 0))
		c := m.FundedClient()
		time.Sleep(time.Minute)
		r := withInputs("abc")
		prepared := orFatal(c.Prepare(t.Context(), r))(t)
		// Another job takes the credits after the preflight has passed, and shares an input.
		rival := withInputs("a")
		rival.Module, rival.MaxTotal = steps(1000).Module, 9*meshtest.Price/2
		submit(t, c, rival)
		if _, err := c.Send(t.Context(), prepared); !wire.Is(err, wire.Funds) {
			t.Fatalf("Send = %v", err)
		}
		if f := orFatal(c.Forecast(t.Context(), r))(t); f.Upload != uint64(len(r.Module)+200_000) {
			t.Errorf("the gateway lacks %d bytes, want all but the shared input", f.Upload)
		}
		next := withInputs("xy")
		next.MaxTotal = meshtest.Price / 4
		submit(t, c, next)
	})
}

func TestOnlyItsUploaderCanAbandonABlob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		r := withInputs("a")
		r.Inputs[0].Public = true
		orFatal(c.Prepare(t.Context(), r))(t)
		q := wire.AbandonRequest{Blobs: []record.Ref{blob.Sum(bytes.Repeat([]byte("a"), 100_000))}}
		for _, caller := range []struct {
			key    identity.Key
			erased uint64
		}{{meshtest.NewKey(t), 0}, {m.Tenant, 100_000}} {
			orFatal(wire.Call(t.Context(), m.Endpoint(caller.key), m.Gate.Key.ID(), wire.Abandon, q))(t)
			if f := orFatal(c.Forecast(t.Context(), r))(t); f.Upload != caller.erased {
				t.Errorf("%d bytes were erased, want %d", f.Upload, caller.erased)
			}
		}
	})
}

func TestPoolBeyondTheQuotaIsRefusedAsItIsQuoted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := meshWithQuota(t, 350_000, seller(10, 0), seller(10, 0)).FundedClient()
		time.Sleep(time.Minute)
		for exchanged, fits := range map[uint64]bool{240_000: true, 360_000: false} {
			r := withInputs("a")
			r.Module, r.Exchanged = meshtest.SteppedAllReduces(2, 1), exchanged
			r.Pool, r.Elastic, r.Shards, r.Retries = true, true, 2, 1
			for _, r.Verify = range []bool{false, true} {
				f := orFatal(c.Forecast(t.Context(), r))(t)
				_, err := c.Prepare(t.Context(), r)
				refused := r.Verify && !fits
				if wire.Is(f.Refusal, wire.NoMatch) != refused || wire.Is(err, wire.NoMatch) != refused ||
					(f.Check != record.Unchecked) != fits {
					t.Errorf("%d bytes, verify %t: quoted %+v; got %v", exchanged, r.Verify, f, err)
				}
			}
		}
	})
}
