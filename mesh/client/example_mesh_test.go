package client_test

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/node"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// module is a Wasm module that prints hello.
var module = meshtest.Guest{Says: "hello\n"}.Wasm()

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// startLocalMesh runs a single-node mesh on loopback, and returns a client whose account has 10 credits.
func startLocalMesh(ctx context.Context) (c *client.Client, stop func()) {
	nodeKey, tenantKey, dir := must(identity.New()), must(identity.New()), must(os.MkdirTemp("", "example"))
	file := must(node.Solo(nodeKey, tenantKey.PublicKey(), time.Now()))
	n := must(node.Open(nodeKey, file, node.Config{
		Dir: dir, Gateway: true, Keeper: true, Provider: true, Patience: time.Minute,
		Workers: sandbox.Config{Start: worker.InProcess, Device: "cpu"}, Log: slog.New(slog.DiscardHandler),
	}))
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- n.Run(ctx) }()

	addrs := map[record.NodeID]string{nodeKey.ID(): n.Addr().String()}
	c = must(client.Dial(ctx, tenantKey, file, client.Config{Addrs: addrs}))
	must(c.Deposit(ctx, c.ID(), 10*record.Credit, "example"))
	return c, func() {
		c.Close()
		cancel()
		<-done
		os.RemoveAll(dir)
	}
}

func TestSDKPageShowsTheExample(t *testing.T) {
	_, body, _ := strings.Cut(string(must(os.ReadFile("example_test.go"))), "\tdefer stop()\n")
	body, _, _ = strings.Cut(body, "\t// Output:")
	body = strings.ReplaceAll(body, "\n\t", "\n")
	if !strings.Contains(string(must(os.ReadFile("../../docs/sdk.md"))), body) {
		t.Errorf("docs/sdk.md must contain the body of Example:\n%s", body)
	}
}
