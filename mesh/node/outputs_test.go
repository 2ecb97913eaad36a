package node_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/client"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/wire"
)

// stdout fetches a task's manifest and returns its standard output.
func stdout(t *testing.T, c *client.Client, r record.Receipt) (string, error) {
	t.Helper()
	m, err := c.Manifest(t.Context(), r)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	err = c.Read(t.Context(), m.Stdout, 0, &b, nil)
	return b.String(), err
}

// hasBlobs reports whether the given blobs are in a node's store. The node must be stopped.
func hasBlobs(t *testing.T, n *meshtest.Node, refs ...record.Ref) bool {
	t.Helper()
	s, err := blob.Open(filepath.Join(n.Config.Dir, "blobs"), nil, blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for _, ref := range refs {
		if !s.Has(ref) {
			return false
		}
	}
	return true
}

// A settled task's outputs are stored on both its provider and the gateway, so the tenant can still read them after
// the provider dies or the gateway restarts.
func TestOutputsAreStoredOnTwoNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		job := submit(t, c, steps(1))
		settled := first(until(t, c, job, wire.Settled), wire.Settled)
		one := m.Sellers[0]
		one.Cut(true) // simulate a provider crash right after settlement
		r := settled.Receipt.Value
		if out, err := stdout(t, c, r); out != "done\n" || err != nil {
			t.Errorf("after the provider died: %q, %v", out, err)
		}
		manifest, err := c.Manifest(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		one.Stop()
		m.Gate.Cut(true)
		m.Gate.Stop()
		if !hasBlobs(t, one, r.Outputs, manifest.Stdout.Ref) || !hasBlobs(t, m.Gate, r.Outputs, manifest.Stdout.Ref) {
			t.Error("the outputs are not stored on both the provider and the gateway")
		}
		m.Gate.Cut(false)
		m.Gate.Start()
		if out, err := stdout(t, m.Client(m.Tenant), r); out != "done\n" || err != nil {
			t.Errorf("after the gateway's death: %q, %v", out, err)
		}
		m.Verify()
	})
}

// A provider is not paid until it has uploaded its outputs.
func TestNoSettlementBeforeUpload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c := m.FundedClient()
		r := steps(5)
		r.Retries = 0
		job := submit(t, c, r)
		until(t, c, job, wire.Progress)
		time.Sleep(3500 * time.Millisecond)
		m.Sellers[0].Cut(true) // Disconnect the provider a second before the task finishes.
		time.Sleep(3 * time.Second)
		if n := entries(t, c, job); n[record.TypeSettle] != 0 {
			t.Errorf("the log has %v", n)
		}
		m.Sellers[0].Cut(false)
		all := until(t, c, job, wire.Ended)
		settled := first(all, wire.Settled)
		if settled.Receipt == nil {
			t.Fatalf("ended %+v", first(all, wire.Ended))
		}
		if out, err := stdout(t, c, settled.Receipt.Value); out != "done\n" || err != nil {
			t.Errorf("stdout %q, %v", out, err)
		}
	})
}

// A job's private data must not appear in the public ledger, in adverts or in the files of the nodes that handled it.
func TestJobDataStaysEncrypted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0), seller(20, 0))
		c := m.FundedClient()
		secret := func(what string) string { return "zebra-" + what + "-quagga" }
		guest := meshtest.Guest{Steps: 2, Pause: time.Second, Says: secret("output")}
		r := client.Request{Name: secret("name"), Module: guest.Wasm(), Args: []string{secret("arg")},
			Env:    map[string]string{secret("env"): secret("value")},
			Labels: map[string]string{secret("label"): secret("label-value")}, MaxPrice: meshtest.Price,
			Inputs: []client.Input{
				bytesInput(secret("input"), []byte(secret("content"))),
				{Name: secret("dir"), Dir: os.DirFS(secretDir(t, secret("file")))},
			}}
		job := submit(t, c, r)
		settled := first(until(t, c, job, wire.Ended), wire.Settled)
		if out, err := stdout(t, c, settled.Receipt.Value); out != secret("output") || err != nil {
			t.Fatalf("stdout %q, %v", out, err)
		}
		var public bytes.Buffer
		for row, err := range c.Query(t.Context(), wire.QueryRequest{}) {
			if err != nil {
				t.Fatal(err)
			}
			public.Write(row.Entry)
		}
		for node, err := range c.Nodes(t.Context()) {
			if err != nil {
				t.Fatal(err)
			}
			public.WriteString(node.Offer.Region + node.Offer.Device.Model)
		}
		stranger := m.Client(meshtest.NewKey(t))
		readPublicLog(t, stranger, &public)
		checkNoPlaintext(t, "the log", public.Bytes(), r.Module)
		for _, what := range []string{
			string(r.Module), secret("name"), secret("arg"), secret("value"), secret("content"),
			secret("file"), secret("output"),
		} {
			if h := sha256.Sum256([]byte(what)); bytes.Contains(public.Bytes(), h[:]) {
				t.Errorf("the ledger contains the hash of %.60q, which would confirm a guess", what)
			}
		}
		for _, n := range []*meshtest.Node{m.Gate, m.Sellers[0]} {
			n.Stop()
			err := fs.WalkDir(os.DirFS(n.Config.Dir), ".", func(path string, d fs.DirEntry, err error) error {
				if err != nil || d.IsDir() || strings.HasPrefix(path, "workers") {
					return err // skip the workers' compiled modules, which the provider is allowed to see
				}
				b, err := fs.ReadFile(os.DirFS(n.Config.Dir), path)
				checkNoPlaintext(t, path, b, r.Module)
				return err
			})
			if err != nil {
				t.Error(err)
			}
		}
	})
}

func secretDir(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// readPublicLog appends every ledger entry that client c can read to the given buffer.
func readPublicLog(t *testing.T, c *client.Client, into *bytes.Buffer) {
	t.Helper()
	head, err := c.Head(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for row, err := range c.Query(ctx, wire.QueryRequest{}) {
		if err != nil {
			t.Fatal(err)
		}
		into.Write(row.Entry)
		if row.Index+1 == head.Size {
			return
		}
	}
	t.Errorf("a stranger does not see the whole log")
}

// checkNoPlaintext fails the test if b contains any of the secret test strings or the Wasm module.
func checkNoPlaintext(t *testing.T, where string, b, module []byte) {
	t.Helper()
	for _, word := range []string{"zebra", "quagga", "mesh_job_v1"} {
		if bytes.Contains(b, []byte(word)) {
			t.Errorf("%s shows %q", where, word)
		}
	}
	if bytes.Contains(b, module[:64]) {
		t.Errorf("%s shows the module", where)
	}
}

// A provider crashes after finishing a task but before the gateway gets the receipt. After restarting, the provider
// must deliver the receipt and be paid exactly once.
func TestReceiptOutlivesProvider(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := meshtest.New(t, seller(10, 0))
		c, one := m.FundedClient(), m.Sellers[0]
		r := steps(5)
		r.Retries = 0
		job := submit(t, c, r)
		until(t, c, job, wire.Progress)
		m.Gate.Cut(true)
		m.Gate.Stop()
		time.Sleep(10 * time.Second) // let the task finish
		one.Cut(true)
		one.Stop()
		one.Cut(false)
		m.Gate.Cut(false)
		m.Gate.Start()
		one.Start()
		c = m.Client(m.Tenant)
		all := until(t, c, job, wire.Ended)
		settled := first(all, wire.Settled)
		if settled.Attempt != 1 || settled.Price == 0 {
			t.Fatalf("settled %+v, ended %+v", settled, first(all, wire.Ended))
		}
		if out, err := stdout(t, c, settled.Receipt.Value); out != "done\n" || err != nil {
			t.Errorf("stdout %q, %v", out, err)
		}
		if n := entries(t, c, job); n[record.TypeLease] != 1 || n[record.TypeSettle] != 1 || n[record.TypeCut] != 0 {
			t.Errorf("the log has %v", n)
		}
		checkBalances(t, m, c, settled.Price, map[*meshtest.Node]record.Amount{one: settled.Price})
		m.Verify()
	})
}
