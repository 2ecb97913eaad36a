package node_test

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"idlemesh/mesh/blob/hub/hubtest"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

func TestJobGetsItsWeightsWhateverTheHubDoes(t *testing.T) {
	const size = wire.MinHubBlob
	synctest.Test(t, func(t *testing.T) {
		h, m := hubtest.New(2*size), meshtest.New(t, seller(10, 0))
		m.Gate.Stop()
		m.Gate.Config.Hub, m.Gate.Config.HubTransport = hubtest.URL, h
		m.Gate.Restart()
		c, path := m.FundedClient(), filepath.Join(t.TempDir(), "weights")
		must(t, os.WriteFile(path, h.Content, 0o600))
		otherHash := hubtest.Status(302, "Location", "/cdn", "X-Linked-Etag", strings.Repeat("0", 64))
		for offset, row := range []struct {
			name    string
			fault   http.HandlerFunc
			times   int
			warning string
		}{
			{"no fault", nil, 0, ""},
			{"wrong bytes", hubtest.Serve(make([]byte, 2*size)), 1, "bytes differ"},
			{"wrong hash", otherHash, 1, "another SHA-256"},
			{"one stall", h.StallAfter(1000), 1, ""},
			{"lasting stall", h.StallAfter(1000), 9, "stalled"},
			{"short rate limit", hubtest.Status(429, "RateLimit", `"resolvers";r=0;t=2`), 1, ""},
			{"long rate limit", hubtest.Status(429, "Retry-After", "300"), 1, "429"},
			{"renamed repository", hubtest.Status(307, "Location", "/cdn"), 1, ""},
			{"dropped commit", hubtest.Status(404), 1, "no such file"},
			{"gated", hubtest.Status(401), 1, "without a login"},
		} {
			excerpt := wire.Excerpt{Offset: int64(offset), Length: size}
			in := orFatal(client.ExcerptInput("data", path, orFatal(os.Stat(path))(t), excerpt))(t)
			in.Hub = &client.HubSource{File: h.File, Excerpt: excerpt}
			r := inputJob(1, 1, in)
			h.Fail()
			if f := orFatal(c.Forecast(t.Context(), r))(t); f.Fetch != size || f.Upload >= size {
				t.Errorf("%s: the forecast fetches %d bytes, and uploads %d", row.name, f.Fetch, f.Upload)
			}
			var warning error
			r.HubFailed = func(err error) { warning = err }
			r.Progress = func(phase string, _, _ int64) {
				if phase == "fetch" && row.warning == "" { // An upload would now fail.
					must(t, os.RemoveAll(path))
				}
			}
			h.Fail(slices.Repeat([]http.HandlerFunc{row.fault}, row.times)...)
			signed := orFatal(c.Prepare(t.Context(), r))(t)
			succeed(t, c, orFatal(c.Send(t.Context(), signed))(t).Job, 1)
			if (warning == nil) != (row.warning == "") || !strings.Contains(fmt.Sprint(warning), row.warning) {
				t.Errorf("%s: the warning is %v", row.name, warning)
			}
			var stored bytes.Buffer
			body := orFatal(c.Body(t.Context(), signed.Job.Value))(t)
			must(t, c.Read(t.Context(), body.Inputs[0].Blob, 0, &stored, nil))
			if !bytes.Equal(stored.Bytes(), h.Content[offset:][:size]) {
				t.Errorf("%s: the job had other weights", row.name)
			}
			must(t, os.WriteFile(path, h.Content, 0o600))
		}
	})
}

func TestGatewayWithoutHubGetsAnUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, in := meshtest.New(t, seller(10, 0)).FundedClient(), randomInput(wire.MinHubBlob)
		in.Hub = &client.HubSource{File: hubtest.New(0).File, Excerpt: wire.Excerpt{Length: wire.MinHubBlob}}
		r := inputJob(1, 1, in)
		r.HubFailed = func(err error) { t.Error(err) }
		if f := orFatal(c.Forecast(t.Context(), r))(t); f.Fetch != 0 {
			t.Errorf("the forecast fetches %d bytes", f.Fetch)
		}
		succeed(t, c, submit(t, c, r), 1)
	})
}
