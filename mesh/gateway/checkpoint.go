package gateway

import (
	"bufio"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"
	"iter"
	"os"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/atomicfile"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/gateway/internal/fleet"
	"idlemesh/mesh/gateway/internal/follower"
	"idlemesh/mesh/gateway/internal/packed"
	"idlemesh/mesh/gateway/internal/storage"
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

	fleet   fleet.Tables
	storage iter.Seq[storage.Tables]
}

const (
	checkpointFile  = "checkpoint"
	checkpointMagic = "idlemesh gateway checkpoint 4\n"
	// unchunkedMagic marks the format whose storage tables have a single chunk.
	unchunkedMagic = "idlemesh gateway checkpoint 3\n"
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
	for on, pause := true, time.Duration(0); on && g.env.Dir != ""; {
		on = delay.Sleep(ctx, pause)
		begin := time.Now()
		if g.env.Ledger.Next() >= covered+checkpointAfter {
			if c, ok := g.takeCheckpoint(); ok {
				covered = c.next
				if err := g.saveCheckpoint(c); err != nil {
					g.env.Log.Warn("cannot write a checkpoint; the next start will be slower", "err", err)
				}
			}
		}
		pause = max(checkpointEvery, 20*time.Since(begin))
	}
}

func (g *Gateway) saveCheckpoint(c checkpoint) error {
	if err := os.MkdirAll(g.env.Dir, 0o700); err != nil {
		return err
	}
	return atomicfile.Write(g.env.Path(checkpointFile), func(w io.Writer) error {
		return cmp.Or(c.write(w), g.indexErr())
	})
}

// indexErr returns an error once one of the tables that the gateway keeps on disk could not be read.
func (g *Gateway) indexErr() error { return cmp.Or(g.storage.Err(), g.fleet.Err()) }

// takeCheckpoint returns false while a dispute's verdict has yet to reach its provider's reputation.
func (g *Gateway) takeCheckpoint() (c checkpoint, ok bool) {
	g.env.Ledger.Paused(func(next uint64, last follower.Entry) {
		c.next, c.last = next, last.Fingerprint()
		// A job whose data is still being copied or checked is listed even if it has ended, so that this is resumed.
		c.jobs = slices.Concat(g.jobs.openJobs(), g.storage.Copying(), g.verifier.Checking())
		c.fleet, ok = g.fleet.Pack()
	})
	c.storage = g.storage.Pack()
	return c, ok
}

// restore loads the checkpoint, if there is a usable one, and returns the number of entries that it covers. It changes
// nothing if it returns an error.
func (g *Gateway) restore(ctx context.Context) (uint64, error) {
	c, err := readCheckpoint(g.env.Path(checkpointFile))
	var replay []follower.Entry
	var last follower.Entry
	if err == nil {
		replay, last, err = g.entriesToReplay(ctx, c)
	}
	if isUnavailable(err) || ctx.Err() != nil {
		return 0, cmp.Or(err, ctx.Err())
	}
	if err == nil {
		err = g.fleet.Unpack(c.fleet, c.next, func() {
			g.storage.Unpack(c.storage)
			g.env.Ledger.SkipTo(last, replay)
		})
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil
	case err != nil:
		g.env.Log.Warn("cannot use the checkpoint; reading the whole ledger", "err", err)
		return 0, nil
	}
	return c.next, nil
}

// entriesToReplay returns the entries that a checkpoint covers but does not summarise, in log order, and the last one
// that it covers.
func (g *Gateway) entriesToReplay(
	ctx context.Context, c checkpoint,
) (list []follower.Entry, last follower.Entry, _ error) {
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
		for e, err := range g.env.Ledger.Query(ctx, q) {
			if err != nil {
				return nil, last, err
			}
			list = append(list, e)
		}
		if i == 0 && (len(list) == 0 || list[0].Fingerprint() != c.last) {
			return nil, last, errors.New("it belongs to a different log, for example one that was restored from a backup")
		}
	}
	last, list = list[0], list[1:]
	slices.SortFunc(list, func(a, b follower.Entry) int { return cmp.Compare(a.Index, b.Index) })
	return slices.CompactFunc(list, func(a, b follower.Entry) bool { return a.Index == b.Index }), last, nil
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sections returns the tables with which the file starts, in their order. They include the first chunk of the storage
// tables, and the other chunks follow. Each of those ends with a section that continues the badges.
func (c *checkpoint) sections(first *storage.Tables, jobs *packed.Table) []*packed.Table {
	f := &c.fleet
	return slices.Concat([]*packed.Table{&f.Reputations, &f.RunHistory}, chunkSections(first),
		[]*packed.Table{&f.Badges, jobs})
}

func chunkSections(s *storage.Tables) []*packed.Table {
	return []*packed.Table{&s.Bodies, &s.Grants, &s.Quotas, &s.Claims}
}

// The write method streams the file's contents: the magic line, the position, the length-prefixed tables and a CRC-32C.
func (c checkpoint) write(to io.Writer) error {
	head, jobs := packed.Table(checkpointMagic), packed.Table(nil)
	head.PutUint(c.next)
	head.PutID(c.last)
	for _, job := range c.jobs {
		jobs.PutID(job)
	}
	sum := crc32.New(castagnoli)
	w := bufio.NewWriter(io.MultiWriter(to, sum)) // Flush reports the error of any write.
	put := func(sections []*packed.Table) {
		for _, s := range sections {
			w.Write(binary.BigEndian.AppendUint64(nil, uint64(len(*s))))
			w.Write(*s)
		}
	}
	w.Write(head)
	put(c.sections(new(storage.Tables), &jobs))
	for chunk := range c.storage {
		put(append(chunkSections(&chunk), new(packed.Table)))
	}
	for rows := range c.fleet.Leases {
		put(append(chunkSections(new(storage.Tables)), new(packed.Table(rows))))
	}
	if err := w.Flush(); err != nil {
		return err
	}
	_, err := to.Write(sum.Sum(nil))
	return err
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
	if end < len(checkpointMagic) ||
		!slices.Contains([]string{checkpointMagic, unchunkedMagic}, string(b[:len(checkpointMagic)])) ||
		binary.BigEndian.Uint32(b[end:]) != crc32.Checksum(b[:end], castagnoli) {
		return c, errCheckpoint
	}
	r := packed.Table(b[len(checkpointMagic):end])
	c.next, c.last = r.Uint(), r.ID()
	take := func(sections []*packed.Table) bool {
		for _, s := range sections {
			n := r.Uint()
			if n > uint64(len(r)) {
				return false
			}
			*s, r = r[:n:n], r[n:]
		}
		return true
	}
	var jobs packed.Table
	chunks := make([]storage.Tables, 1)
	ok := take(c.sections(&chunks[0], &jobs))
	for ok && len(r) > 0 {
		chunks = append(chunks, storage.Tables{})
		var leases packed.Table
		ok = take(append(chunkSections(&chunks[len(chunks)-1]), &leases))
		c.fleet.Badges = append(c.fleet.Badges, leases...)
	}
	c.storage = slices.Values(chunks)
	for len(jobs) > 0 {
		c.jobs = append(c.jobs, jobs.ID())
	}
	if !ok || c.next == 0 {
		return c, errCheckpoint
	}
	return c, nil
}
