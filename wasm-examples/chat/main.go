// Chat is the inference service behind meshctl serve. It runs a language model with continuous batching.
//
// The job input named "model" is a GGUF file. Further parts of a split model are named "model.2" and so on. Package
// protocol defines the service's requests.
package main

import (
	"flag"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/batching"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/protocol"
	"idlemesh/sandbox/guest"
)

func main() {
	// Collect garbage less often. The tokenizer's vocabulary consists of many small, long-lived objects, which every
	// collection has to scan.
	debug.SetGCPercent(300)
	debug.SetMemoryLimit(768 << 20) // A job has 1 GiB of memory by default.
	var limits llm.BatchLimits
	var reference kernel.Reference
	set := flag.NewFlagSet(protocol.Signature, flag.ExitOnError)
	set.IntVar(&limits.Texts, "batch", 16, "maximum number of concurrent sequences")
	set.IntVar(&limits.Context, "context", 4096, "maximum tokens in a prompt and its completion")
	set.IntVar(&limits.Cache, "cache", 8192, "size of the KV cache in tokens, over all sequences")
	set.Uint64Var(&reference.FLOPS, "flops", 0, "FLOP/s of the reference GPU, for metering each request")
	set.Uint64Var(&reference.Bandwidth, "bandwidth", 0,
		"memory bandwidth of the reference GPU in bytes/s, for metering")
	fuel := set.Uint64("fuel", 50, "fuel units that count as one nanosecond of work")
	adapted := set.Bool("adapter", false, "apply the LoRA adapter in the job input named adapter")
	_ = set.Parse(os.Args[1:]) // Parse exits on an error.

	model, err := llm.OpenBatch(guest.Device{}, "/in/model", open, limits)
	check(err)
	if *adapted {
		check(model.AdaptFile("/in/adapter"))
	}
	model.Reference = reference
	// In the sandbox, the clock advances with the instructions executed, so elapsed time measures this module's work.
	began := time.Now()
	e := batching.New(model, func() uint64 { return uint64(time.Since(began)) / max(*fuel, 1) })
	guest.Serve(func(b []byte) []byte {
		call, err := protocol.Decode[protocol.Call](b)
		if err != nil {
			return []byte("this job is a replica of meshctl serve; send requests to its HTTP API\n")
		}
		reply := e.Answer(call)
		check(model.Err)
		guest.Metric("tokens", float64(e.Written))
		return protocol.Encode(reply)
	})
}

func open(path string) (*io.SectionReader, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	size, err := f.Seek(0, io.SeekEnd)
	return io.NewSectionReader(f, 0, size), err
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "chat:", err)
		os.Exit(1)
	}
}
