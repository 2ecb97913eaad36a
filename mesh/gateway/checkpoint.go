package gateway

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

// A checkpoint lets a gateway start without replaying the whole log. It summarises the entries of ended jobs, which are
// nearly all of the log. Every other entry that the gateway needs is read again and passes through apply, so there is
// still one code path from an entry to the gateway's state. A checkpoint is only a cache: if it is missing, damaged or
// from another log, the gateway replays everything.
type checkpoint struct {
	next uint64   // number of entries that the checkpoint covers
	last [32]byte // fingerprint of the last of those entries
	jobs []record.Ref
	// The remaining fields are tables that the exchange and the storage pack and unpack.
	reputations, runHistory []byte
	bodies, grants, quotas  []byte
	claims, badges          []byte
}

const (
	checkpointFile  = "checkpoint"
	checkpointMagic = "idlemesh gateway checkpoint 3\n"
	// checkpointAfter is the number of new entries that justifies a checkpoint. Replaying them takes about 0.2 s.
	checkpointAfter = 2000
	checkpointEvery = 10 * time.Second
)

// summarised reports whether the checkpoint holds everything that the gateway needs from entries of a kind, except
// from those of the jobs that it lists. An entry type is replayed unless it is named here.
func summarised(kind record.EntryType) bool {
	return kind <= record.TypeCancel || kind >= record.TypeVoucher && kind <= record.TypeAdopt ||
		kind >= record.TypeEvidence && kind <= record.TypeAttest ||
		kind >= record.TypeObservation && kind <= record.TypePayout
}

// keepCheckpoints writes checkpoints until ctx is cancelled, and a last one then. It spends at most 5 % of its time on
// them.
func (g *Gateway) keepCheckpoints(ctx context.Context, covered uint64) {
	for on, pause := true, time.Duration(0); on && g.cfg.Dir != ""; {
		on = delay.Sleep(ctx, pause)
		begin := time.Now()
		if next, _ := g.log.position(); next >= covered+checkpointAfter {
			if c, ok := g.takeCheckpoint(); ok {
				covered = c.next
				if err := writeStateFile(g.cfg.path(checkpointFile), c.encode()); err != nil {
					g.cfg.Log.Warn("cannot write a checkpoint; the next start will be slower", "err", err)
				}
			}
		}
		pause = max(checkpointEvery, 20*time.Since(begin))
	}
}

// takeCheckpoint returns false while a dispute's verdict has yet to reach its provider's reputation.
func (g *Gateway) takeCheckpoint() (c checkpoint, ok bool) {
	g.log.paused(func(next uint64, last entry) {
		c.next, c.last = next, last.fingerprint()
		// A job whose data is still being copied or checked is listed even if it has ended, so that this is resumed.
		c.jobs = slices.Concat(g.jobs.openJobs(), g.copies.jobs(), g.checks.jobs())
		c.reputations, c.runHistory, ok = g.market.pack()
		var err error
		g.market.withBook(func(*market.Book) { c.badges, err = g.market.badges.MarshalBinary() })
		ok = ok && err == nil
	})
	// Later grants may be included, because applying an entry again grants nothing new.
	c.bodies, c.grants, c.quotas = g.storage.pack()
	c.claims = g.claims.pack()
	return c, ok
}

// restore loads the checkpoint, if there is a usable one, and returns the number of entries that it covers. It changes
// nothing if it returns an error.
func (g *Gateway) restore(ctx context.Context) (uint64, error) {
	c, err := readCheckpoint(g.cfg.path(checkpointFile))
	var replay []entry
	badges := badge.New(g.cfg.Mesh)
	if err == nil {
		err = badges.UnmarshalBinary(c.badges)
	}
	if err == nil {
		replay, err = g.entriesToReplay(ctx, c)
	}
	switch {
	case isUnavailable(err) || ctx.Err() != nil:
		return 0, cmp.Or(err, ctx.Err())
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil
	case err != nil:
		g.cfg.Log.Warn("cannot use the checkpoint; reading the whole ledger", "err", err)
		return 0, nil
	}
	g.storage.unpack(c.bodies, c.grants, c.quotas)
	g.claims.unpack(c.claims)
	g.market.withBook(func(*market.Book) { g.market.badges = badges })
	g.log.skipTo(c.next, replay)
	// The replayed leases are already counted in the saved reputations, which therefore replace the current ones.
	g.market.unpack(c.reputations, c.runHistory, c.next)
	return c.next, nil
}

// entriesToReplay returns the entries that a checkpoint covers but does not summarise, in log order.
func (g *Gateway) entriesToReplay(ctx context.Context, c checkpoint) (list []entry, _ error) {
	queries := []wire.QueryRequest{{From: c.next - 1, Limit: 1}}
	for kind := record.TypeDeposit; kind.String() != "unknown"; kind++ {
		if !summarised(kind) {
			queries = append(queries, wire.QueryRequest{Kind: kind, Size: c.next})
		}
	}
	for _, job := range c.jobs {
		queries = append(queries, wire.QueryRequest{Job: job, Size: c.next})
	}
	for i, q := range queries {
		for e, err := range g.log.query(ctx, q) {
			if err != nil {
				return nil, err
			}
			list = append(list, e)
		}
		if i == 0 && (len(list) == 0 || list[0].fingerprint() != c.last) {
			return nil, errors.New("it belongs to a different log, for example one that was restored from a backup")
		}
	}
	list = list[1:]
	slices.SortFunc(list, func(a, b entry) int { return cmp.Compare(a.index, b.index) })
	return slices.CompactFunc(list, func(a, b entry) bool { return a.index == b.index }), nil
}

// fingerprint identifies an entry and its place in the log.
func (e entry) fingerprint() [32]byte {
	return idem(fmt.Sprint(e.index, " ", e.time, " ", e.by), e.Idem)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sections returns the checkpoint's tables, in the order in which the file stores them.
func (c *checkpoint) sections() []*[]byte {
	return []*[]byte{&c.reputations, &c.runHistory, &c.bodies, &c.grants, &c.quotas, &c.claims, &c.badges}
}

// encode returns the file's contents: the magic line, the position, the length-prefixed tables and a CRC-32C.
func (c checkpoint) encode() []byte {
	var head, jobs row
	head.putUint(c.next)
	head.putID(c.last)
	for _, job := range c.jobs {
		jobs.putID(job)
	}
	parts := [][]byte{[]byte(checkpointMagic), head}
	for _, s := range append(c.sections(), (*[]byte)(&jobs)) {
		parts = append(parts, binary.BigEndian.AppendUint64(nil, uint64(len(*s))), *s)
	}
	b := slices.Concat(append(parts, make([]byte, crc32.Size))...)
	end := len(b) - crc32.Size
	binary.BigEndian.PutUint32(b[end:], crc32.Checksum(b[:end], castagnoli))
	return b
}

func readCheckpoint(path string) (checkpoint, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return checkpoint{}, err
	}
	return decodeCheckpoint(b)
}

var errCheckpoint = errors.New("the file is damaged, or was written by another release")

func decodeCheckpoint(b []byte) (c checkpoint, _ error) {
	end := len(b) - crc32.Size
	if end < len(checkpointMagic) || string(b[:len(checkpointMagic)]) != checkpointMagic ||
		binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return c, errCheckpoint
	}
	r := row(b[len(checkpointMagic):end])
	c.next, c.last = r.uint(), r.id()
	var jobs []byte
	for _, s := range append(c.sections(), &jobs) {
		n := r.uint()
		if n > uint64(len(r)) {
			return c, errCheckpoint
		}
		*s, r = r[:n], r[n:]
	}
	for r := row(jobs); len(r) > 0; {
		c.jobs = append(c.jobs, r.id())
	}
	if c.next == 0 {
		return c, errCheckpoint
	}
	return c, nil
}
