// Onnx runs an ONNX model on NumPy .npy files.
//
// The job input "model.onnx" is the model, and each other input is named after an input of the model. The outputs go to
// /out/OUTPUT.npy. If inputs are directories, their files are samples that the job's shards divide among themselves.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"runtime"
	"strconv"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/onnx/job"
	"idlemesh/sandbox/guest"
)

func main() {
	// The weights are on the device, so the heap is tiny, and without ballast it would be collected every few samples.
	ballast := make([]byte, 8<<20)
	defer runtime.KeepAlive(ballast)
	var device guest.Device
	flag.Var(&device.Math, "math", kernel.MathUsage)
	flag.Parse()
	guest.KernelVersion() // The call asks for version 6 of the kernels, in which checks do not make a GPU wait.
	if err := run(device); err != nil {
		fmt.Fprintln(os.Stderr, "onnx:", err)
		os.Exit(1)
	}
}

func run(device guest.Device) error {
	checking := guest.Checking()
	var paths []string
	err := fs.WalkDir(os.DirFS("/in"), ".", func(path string, d fs.DirEntry, err error) error {
		if checking != nil && "/in/"+path == guest.ClaimedDir {
			return fs.SkipDir
		} else if err == nil && !d.IsDir() {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		return err
	}
	j, err := job.Open(paths, open)
	if err != nil {
		return err
	}
	target := onnx.Target{Backend: guest.GPUBackend(), Math: device.Math}
	if checking != nil { // The commands must be those that the task's device got.
		target.Backend = checking.Backend
	}
	session, err := j.Model.NewSessionFor(target, device)
	if err != nil {
		return err
	}
	shard, _ := strconv.Atoi(os.Getenv("MESH_SHARD_INDEX"))
	shards, _ := strconv.Atoi(os.Getenv("MESH_SHARD_COUNT"))
	samples := j.Shard(shard, max(shards, 1))
	if checking != nil {
		return verify(checking, j, session, samples)
	}
	if err := infer(j, session, samples); err != nil {
		return err
	}
	guest.Metric("samples", float64(len(samples)))
	return nil
}

func open(name string) (onnx.File, func(), error) {
	f, err := os.Open("/in/" + name)
	if err != nil {
		return onnx.File{}, nil, fmt.Errorf("%w: submit it with --input %s=FILE", err, name)
	}
	size, err := f.Seek(0, io.SeekEnd)
	return onnx.File{SectionReader: io.NewSectionReader(f, 0, size), Path: "/in/" + name}, func() { f.Close() }, err
}

// Each run evicts the module's code from the CPU's caches, so files are read and written in groups, which end at one of
// these limits. The model still runs on one sample at a time.
const groupSamples, groupBytes = 32, 2 << 20

// A group holds the inputs or the outputs of consecutive samples.
type group struct {
	samples []string
	tensors [][]onnx.Tensor
	bytes   int
}

func (g *group) add(sample string, tensors []onnx.Tensor) {
	g.samples, g.tensors = append(g.samples, sample), append(g.tensors, tensors)
	for _, t := range tensors {
		g.bytes += len(t.Data)
	}
}

func (g *group) isFull() bool { return len(g.samples) >= groupSamples || g.bytes >= groupBytes }

// flush saves the group's tensors as outputs, and empties it.
func (g *group) flush(session *onnx.Session) error {
	defer func() { *g = group{} }()
	for i, sample := range g.samples {
		for _, t := range g.tensors[i] {
			if err := save("/out/"+job.OutputPath(t.Name, sample), t); err != nil {
				return job.InSample(sample, err)
			}
		}
		session.Recycle(g.tensors[i]...)
	}
	return nil
}

func infer(j *job.Job, session *onnx.Session, samples []string) (err error) {
	var outputs group
	defer func() { err = errors.Join(err, outputs.flush(session)) }()
	for done := 0; done < len(samples); {
		var inputs group
		for i := done; i < len(samples) && !inputs.isFull(); i++ {
			tensors, err := j.Read(samples[i])
			if err != nil {
				return job.InSample(samples[i], err)
			}
			inputs.add(samples[i], tensors)
		}
		for i, sample := range inputs.samples {
			tensors, err := session.Run(inputs.tensors[i]...)
			if err != nil {
				return job.InSample(sample, err)
			}
			if outputs.add(sample, tensors); outputs.isFull() {
				if err := outputs.flush(session); err != nil {
					return err
				}
			}
			done++
			guest.Progress(uint64(done), uint64(len(samples)), "samples")
		}
	}
	return nil
}

func save(name string, t onnx.Tensor) error {
	f, err := os.Create(name)
	if errors.Is(err, fs.ErrNotExist) {
		if err = os.MkdirAll(path.Dir(name), 0o777); err == nil {
			f, err = os.Create(name)
		}
	}
	if err != nil {
		return err
	}
	return errors.Join(onnx.WriteNPY(f, t), f.Close())
}
