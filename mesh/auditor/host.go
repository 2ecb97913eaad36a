package auditor

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"strconv"
	"strings"

	"lukechampine.com/blake3"

	"idlemesh/ledger/record"
	"idlemesh/sandbox"
)

// A replayHost is the sandbox.Host of a replay. It serves the module and the transcript, and hashes the outputs.
type replayHost struct {
	name               string // blob name of the module
	module, transcript []byte
	out                map[string]*replayOutput
	input              func(name string) (io.ReaderAt, error)
	inputs             map[string]io.ReaderAt // inputs opened so far
}

// transcriptBlob is the blob name under which the worker opens the transcript.
const transcriptBlob = "transcript"

type replayOutput struct{ *blake3.Hasher }

// Close implements io.Closer.
func (replayOutput) Close() error { return nil }

// Open implements sandbox.Host.
func (h *replayHost) Open(name string) (io.ReaderAt, error) {
	switch name {
	case transcriptBlob:
		return bytes.NewReader(h.transcript), nil
	case h.name:
		return bytes.NewReader(h.module), nil
	}
	if at, ok := h.inputs[name]; ok { // Open is called again for each chunk of a blob
		return at, nil
	}
	at, err := h.input(name)
	if err == nil {
		h.inputs[name] = at
	}
	return at, err
}

// Create implements sandbox.Host.
func (h *replayHost) Create(name string) (io.WriteCloser, error) {
	o := &replayOutput{blake3.New(32, nil)}
	h.out[name] = o
	return o, nil
}

// Event implements sandbox.Host.
func (*replayHost) Event(sandbox.Event) {}

func (h *replayHost) sum(name string) [32]byte {
	if o := h.out[name]; o != nil {
		return [32]byte(o.Sum(nil))
	}
	return blake3.Sum256(nil)
}

// checkSpec returns an error that describes how the recorded run differs from the job, or nil if they match.
func checkSpec(s sandbox.Spec, job record.Job, body record.Body, ref record.Ref, shard uint32, p record.Params) error {
	env := map[string]string{}
	maps.Copy(env, body.Env)
	env["MESH_JOB"], env["MESH_SHARD_INDEX"], env["MESH_SHARD_COUNT"] = ref.JobID(), strconv.Itoa(int(shard)),
		strconv.Itoa(int(job.Shards))
	switch {
	case strings.Join(s.Args, "\x00") != strings.Join(body.Args, "\x00") || len(s.Args) != len(body.Args):
		return fmt.Errorf("the task ran with different arguments: %.200q", s.Args)
	case !maps.Equal(s.Env, env):
		return fmt.Errorf("the task ran with a different environment: %.200q", s.Env)
	case !bytes.Equal(s.Seed, body.TaskSeed(ref, shard)):
		return fmt.Errorf("the task ran with a different seed")
	case int(max(s.Devices, 1)) != job.Needs.DeviceCount():
		return fmt.Errorf("the task ran on %d devices instead of %d", max(s.Devices, 1), job.Needs.DeviceCount())
	case s.Kernels != sandbox.KernelsOf(job):
		return fmt.Errorf("the task ran with a different version of the kernel table")
	case s.FLOPS != p.FLOPS || s.Bandwidth != p.Bandwidth:
		return fmt.Errorf("the work was metered against a different reference GPU")
	}
	if err := checkLimits(s.Limits, job.Limits); err != nil {
		return err
	}
	return checkInputs(s, body)
}

// checkLimits compares the limits that the job sets. Unset limits take the node's defaults and are not compared.
func checkLimits(ran sandbox.Limits, asked record.Limits) error {
	for _, x := range [...]struct {
		what       string
		ran, asked uint64
	}{
		{"memory", ran.Memory, asked.Memory}, {"time", ran.Wall, asked.Wall}, {"output", ran.Output, asked.Output},
		{"device memory", ran.VRAM, asked.VRAM}, {"fuel", ran.Fuel, asked.Fuel},
	} {
		if x.asked != 0 && x.ran != x.asked {
			return fmt.Errorf("the task ran with a %s limit of %d instead of %d", x.what, x.ran, x.asked)
		}
	}
	return nil
}

// checkInputs checks that the recorded run used the job's inputs, by comparing names and blob hashes. The files of a
// directory are concatenated into blobs called packs. For such a file, checkInputs verifies the pack but not the
// offset, which is stored in a separate blob.
func checkInputs(s sandbox.Spec, body record.Body) error {
	short := func(b record.Blob) string { return b.Ref.String()[:26] }
	files := 0
	for _, in := range body.Inputs {
		if !in.Dir {
			files++
			if got := s.Inputs[in.Name]; got.Size != int64(in.Blob.Size) || got.Blob != short(in.Blob) {
				return fmt.Errorf("the task ran with a different input %s", in.Name)
			}
			continue
		}
		packs := map[string]bool{"": true}
		for _, p := range in.Packs {
			packs[short(p)] = true
		}
		for name, x := range s.Inputs {
			if strings.HasPrefix(name, in.Name+"/") {
				files++
				if !packs[x.Blob] {
					return fmt.Errorf("the task ran with a different input %s", name)
				}
			}
		}
	}
	if files != len(s.Inputs) {
		return fmt.Errorf("the task ran with %d inputs, but only %d of them belong to the job", len(s.Inputs), files)
	}
	return nil
}
