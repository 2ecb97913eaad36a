// Package lender lets the commands of one home share the replicas of their models.
package lender

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// Dir returns the directory in which a home's commands announce their pools on one mesh. Each holds a lock there,
// and its address file has a loopback URL with a secret path, which only the home's owner can read.
func Dir(home string, cl *client.Client) string {
	return filepath.Join(home, "locks", "replicas-"+cl.Mesh().Ref().String()[:12])
}

// Start lets the home's other commands use a pool's replicas, until the returned function is called. A pool works
// without that, so a failure is only a warning.
func Start(dir string, pool *replica.Pool, log *slog.Logger) (stop func()) {
	base, secret := filepath.Join(dir, rand.Text()), "/"+rand.Text()
	warn := func(err error) { log.Warn("other commands cannot use this one's replicas", "why", err) }
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		warn(err)
		return func() {}
	}
	server := &http.Server{Handler: http.StripPrefix(secret, pool.Lend()), ReadHeaderTimeout: time.Minute}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) }) // It returns once the server is closed.
	var lock *localnode.NodeLock
	if err = os.MkdirAll(dir, 0o700); err == nil {
		lock, err = localnode.TakeNodeLock(base)
	}
	if err == nil {
		err = lock.Announce(localnode.Holder{Addr: "http://" + listener.Addr().String() + secret})
	}
	if err != nil {
		warn(err)
	}
	return func() {
		if lock != nil {
			_ = errors.Join(lock.Release(), os.Remove(base+".lock")) // A file that stays is harmless.
		}
		server.Close()
		serving.Wait()
	}
}

// BorrowFirst returns a launcher that prefers a replica that another command of the home already has.
func BorrowFirst(dir string, launch replica.Launcher, events io.Writer) replica.Launcher {
	return func(ctx context.Context, model *catalogue.Entry, avoid []record.NodeID) (replica.Job, error) {
		files, _ := os.ReadDir(dir) // Without the directory there is no lender.
		for _, file := range files {
			base, isAddress := strings.CutSuffix(filepath.Join(dir, file.Name()), ".addr")
			if !isAddress {
				continue
			}
			if !localnode.IsLocked(base) { // The lender was killed, and any program may have its port by now.
				_ = errors.Join(os.Remove(base+".addr"), os.Remove(base+".lock"))
				continue
			}
			lender, found := localnode.FindHolder(base)
			if !found || lender.PID == os.Getpid() {
				continue
			}
			if job, ok := replica.Borrow(ctx, lender.Addr, model, avoid); ok {
				term.Terminal{Err: events}.State("replica", fmt.Sprintf("sharing %s of process %d", job.Name, lender.PID))
				return job, nil
			}
		}
		return launch(ctx, model, avoid)
	}
}
