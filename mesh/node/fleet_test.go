package node_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/ledger/record"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/node"
	"idlemesh/sandbox"
	"idlemesh/sandbox/worker"
)

// fleetEnv is the number of providers in a child process with the role "fleet".
const fleetEnv = "IDLEMESH_TEST_FLEET"

// runFleet runs many providers in this process. They start one after another, because each greets every gateway.
func runFleet(ctx context.Context, dir string, m record.Signed[record.Mesh]) error {
	size, err := strconv.Atoi(os.Getenv(fleetEnv))
	if err != nil {
		return err
	}
	var running errgroup.Group
	for i := range size {
		key, err := identity.New()
		if err != nil {
			return err
		}
		c := node.Config{Dir: filepath.Join(dir, strconv.Itoa(i)), Provider: true, Log: slog.New(slog.DiscardHandler),
			Workers: sandbox.Config{Device: "sim:t4", Start: worker.InProcess}}
		c.Policy.Slots = 1
		n, err := node.Open(key, m, c)
		if err != nil {
			return err
		}
		running.Go(func() error { return n.Run(ctx) })
		time.Sleep(50 * time.Millisecond)
	}
	fmt.Println("ready", size)
	return running.Wait()
}
