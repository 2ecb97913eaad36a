// Chat is the service behind meshctl serve: it holds a language model and writes many answers at once.
//
// Inputs: model, a GGUF file, and model.2 and so on if it has parts. Package protocol says what it is asked.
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
	debug.SetGCPercent(300)         // a vocabulary is many small things that stay
	debug.SetMemoryLimit(768 << 20) // of a job's 1 GiB
	var room llm.BatchLimits
	var reference kernel.Reference
	set := flag.NewFlagSet(protocol.Signature, flag.ExitOnError)
	set.IntVar(&room.Texts, "batch", 16, "answers at once")
	set.IntVar(&room.Context, "context", 4096, "tokens of a prompt and its answer")
	set.IntVar(&room.Cache, "cache", 8192, "tokens of all answers")
	set.Uint64Var(&reference.FLOPS, "flops", 0, "of the reference GPU, to tell each answer's work")
	set.Uint64Var(&reference.Bandwidth, "bandwidth", 0, "likewise")
	fuel := set.Uint64("fuel", 50, "that is a nanosecond of work")
	_ = set.Parse(os.Args[1:]) // exits

	model, err := llm.OpenBatch(guest.Device{}, "/in/model", open, room)
	check(err)
	model.Reference = reference
	began := time.Now() // a guest's clock counts its fuel
	e := batching.New(model, func() uint64 { return uint64(time.Since(began)) / max(*fuel, 1) })
	guest.Serve(func(b []byte) []byte {
		call, err := protocol.Decode[protocol.Call](b)
		if err != nil {
			return []byte("this is a replica of meshctl serve: ask that by HTTP\n")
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
