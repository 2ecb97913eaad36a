// Package taskspec turns a task of a job into a sandbox.Spec, and serves the Spec's inputs from a blob store.
//
// Providers and checkers both use it, so a recomputation gets exactly the Spec of the original run. A Files is not safe
// for concurrent use.
package taskspec

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"strconv"
	"strings"

	"idlemesh/ledger/record"
	"idlemesh/sandbox"
)

// ErrBody means that the job's body is invalid. Such a failure is blamed on the tenant. If it lowered the node's
// reputation, a tenant could ruin any node by sending it invalid jobs.
var ErrBody = errors.New("invalid job")

// A Task identifies everything that determines a run.
type Task struct {
	Job   record.Signed[record.Job]
	Body  record.Body
	Shard uint32
	Time  record.Millis // ledger time of the job, at which the guest's clock starts
}

// Spec returns the task's Spec without its secrets. The body's blobs must be in the store.
func (f *Files) Spec(t Task, p record.Params) (sandbox.Spec, error) {
	s := sandbox.Spec{
		Module: f.Register(t.Body.Module), Inputs: map[string]sandbox.Input{}, Args: t.Body.Args, Env: map[string]string{},
		Seed: t.Body.TaskSeed(t.Job.Ref(), t.Shard), Limits: t.Job.Value.Limits, Time: int64(t.Time),
		FLOPS: p.FLOPS, Bandwidth: p.Bandwidth, Kernels: sandbox.KernelsOf(t.Job.Value),
		// A recorded run has no device requests, so neither may its recomputation.
		DeviceRequests: t.Job.Value.Needs.Features&record.FeatureDeviceRequests != 0 && !t.Body.Record,
		Durable:        t.Job.Value.IsDurable(),
		WholeLogs:      t.Job.Value.Needs.Features&record.FeatureWholeLogs != 0 && !t.Body.Record,
	}
	if s.Durable && t.Body.Record {
		return s, fmt.Errorf("%w: a durable service cannot be recorded", ErrBody)
	}
	maps.Copy(s.Env, t.Body.Env)
	s.Env["MESH_JOB"] = t.Job.Ref().JobID()
	s.Env["MESH_SHARD_INDEX"] = strconv.Itoa(int(t.Shard))
	s.Env["MESH_SHARD_COUNT"] = strconv.Itoa(int(t.Job.Value.Shards))
	for _, in := range t.Body.Inputs {
		if !in.Dir {
			s.Inputs[in.Name] = f.Register(in.Blob)
		} else if err := f.expandDir(in, s.Inputs); err != nil {
			return s, fmt.Errorf("input %s: %w", in.Name, err)
		}
	}
	return s, nil
}

// expandDir adds each file of a directory input to the given map. The file listing comes from the tenant, so it is
// validated as untrusted input.
func (f *Files) expandDir(in record.Input, into map[string]sandbox.Input) error {
	at, err := f.Read(in.Blob)
	if err != nil {
		return err
	}
	const most = 16 << 20
	if in.Blob.Size > most {
		return fmt.Errorf("%w: an input's file list has %d bytes, the limit is %d", ErrBody, in.Blob.Size, most)
	}
	b, err := io.ReadAll(io.NewSectionReader(at, 0, int64(in.Blob.Size)))
	if err != nil {
		return err
	}
	var tree record.Tree
	if err := record.Decode(b, &tree); err != nil {
		return fmt.Errorf("%w: read an input's file list: %w", ErrBody, err)
	}
	packs := make([]sandbox.Input, len(in.Packs))
	for i, p := range in.Packs {
		packs[i] = f.Register(p)
	}
	for _, file := range tree.Files {
		x, err := locate(file, packs)
		if err != nil {
			return err
		}
		into[path.Join(in.Name, file.Path)] = x
	}
	return nil
}

// The locate function finds a file of a directory input. It returns the pack (a blob of concatenated files) that
// holds the file, and the file's offset in that pack.
func locate(f record.TreeFile, packs []sandbox.Input) (sandbox.Input, error) {
	x := sandbox.Input{Size: int64(f.Size)}
	switch {
	case !localPath(f.Path):
		return x, fmt.Errorf("%w: path %.60q escapes the directory", ErrBody, f.Path)
	case f.Size == 0:
		return x, nil
	case int64(f.Pack) >= int64(len(packs)) || f.Offset > uint64(packs[f.Pack].Size) ||
		f.Size > uint64(packs[f.Pack].Size)-f.Offset:
		return x, fmt.Errorf("%w: file %.60q extends beyond the blob that contains it", ErrBody, f.Path)
	}
	x.Blob, x.Offset = packs[f.Pack].Blob, int64(f.Offset)
	return x, nil
}

func localPath(p string) bool {
	return p != "" && p == path.Clean(p) && p[0] != '/' && p != ".." && !strings.HasPrefix(p, "../") &&
		!strings.ContainsAny(p, "\\\x00")
}
