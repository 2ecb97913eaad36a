package node

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
	"idlemesh/sandbox"
)

// uploadGrace is how long a gateway keeps a blob that no job pins yet, because its tenant may be about to submit one.
const uploadGrace = time.Hour

// freeCaches handles the FreeCaches RPC.
func (n *Node) freeCaches(context.Context, wire.Caller, wire.Ack) (wire.FreedReply, error) {
	since := n.cfg.Now()
	if n.gateway != nil {
		since = since.Add(-uploadGrace)
	}
	var pools []*sandbox.Pool
	if n.provider != nil {
		pools = append(pools, n.pool)
		if began, found := n.provider.OldestLease(); found && began.Before(since) {
			since = began
		}
	}
	if n.checker != nil {
		pools = append(pools, n.checker.Pool)
	}
	if n.checker != nil && n.checker.Meter != nil {
		pools = append(pools, n.checker.Meter)
	}
	freed, err := freeCaches(n.blobs, since, pools)
	return wire.FreedReply{Bytes: freed}, err
}

// FreeCaches deletes the cached inputs and the compiled modules in the directory of a node that is not running, and
// returns their size in bytes. It keeps the data whose retention has not ended.
func FreeCaches(dir string) (freed uint64, err error) {
	store := filepath.Join(dir, "blobs")
	if _, err := os.Stat(store); errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	blobs, err := blob.Open(store, nil, blob.Config{Elastic: true, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		return 0, err
	}
	var pools []*sandbox.Pool
	for _, name := range []string{"workers", "checks", "bills", "audits"} {
		pools = append(pools, sandbox.NewPool(sandbox.Config{Dir: filepath.Join(dir, name)}))
	}
	freed, err = freeCaches(blobs, time.Now().Add(time.Second), pools)
	return freed, errors.Join(err, blobs.Close())
}

func freeCaches(blobs *blob.Store, unusedSince time.Time, pools []*sandbox.Pool) (_ uint64, err error) {
	freed := blobs.DropUnused(unusedSince)
	for _, pool := range pools {
		n, errPool := pool.FreeCache()
		freed, err = freed+n, errors.Join(err, errPool)
	}
	return uint64(freed), err
}
