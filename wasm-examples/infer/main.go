// Infer is the service behind meshctl serve for embedding models, rerankers, Whisper, image models and ONNX graphs.
//
// Its arguments are the names of the model's files in their repository. The job inputs "model", "model.2" and so on
// hold these files in the same order. Package protocol defines the service's requests.
package main

import (
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/onnx"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/gpu/model/protocol"
	"idlemesh/sandbox/guest"
)

func main() {
	// Collect garbage less often, because every collection has to scan the tokenizer's vocabulary.
	debug.SetGCPercent(300)
	debug.SetMemoryLimit(768 << 20) // A job has 1 GiB of memory by default.
	var options pipeline.Options
	reference := kernel.Reference{Kernels: guest.KernelVersion()}
	set := flag.NewFlagSet(protocol.InferSignature, flag.ExitOnError)
	set.StringVar(&options.Graph, "graph", "", "name of the ONNX file; without it, the safetensors are run")
	set.StringVar(&options.Pooling, "pooling", "", "pooling of an embedding model, instead of its own")
	set.IntVar(&options.MaxTokens, "context", 0, "maximum tokens in a text, if below the model's own limit")
	set.Uint64Var(&reference.FLOPS, "flops", 0, "FLOP/s of the reference GPU, for metering each request")
	set.Uint64Var(&reference.Bandwidth, "bandwidth", 0,
		"memory bandwidth of the reference GPU in bytes/s, for metering")
	fuel := set.Uint64("fuel", 50, "fuel units that count as one nanosecond of work")
	_ = set.Parse(os.Args[1:]) // Parse exits on an error.

	model, err := pipeline.Open(opener(set.Args()), options)
	check(err)
	if model.Task == pipeline.Images {
		model.Backend = guest.GPUBackend()
	}
	// In the sandbox, the clock advances with the instructions executed, so elapsed time measures this module's work.
	began := time.Now()
	e, err := model.NewEngine(guest.Device{}, reference, func() uint64 {
		return uint64(time.Since(began)) / max(*fuel, 1)
	})
	check(err)
	guest.Serve(func(b []byte) []byte {
		call, err := protocol.Decode[protocol.Call](b)
		if err != nil {
			return []byte("this job is a replica of meshctl serve; send requests to its HTTP API\n")
		}
		reply, err := e.Answer(call)
		check(err)
		guest.Metric("tokens", float64(e.Tokens))
		return protocol.Encode(reply)
	})
}

func opener(names []string) pipeline.Opener {
	return func(name string) (onnx.File, error) {
		i := slices.Index(names, name)
		if i < 0 {
			return onnx.File{}, fmt.Errorf("%s: %w", name, fs.ErrNotExist)
		}
		f, err := os.Open(llm.PartPath("/in/model", i))
		if err != nil {
			return onnx.File{}, err
		}
		size, err := f.Seek(0, io.SeekEnd)
		return onnx.File{SectionReader: io.NewSectionReader(f, 0, size), Path: f.Name()}, err
	}
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "infer:", err)
		os.Exit(1)
	}
}
