// Tally is a durable service that replies to each request with the number of times that it has come. The counts are on
// the device. Its output, counts.txt, lists them.
package main

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"

	"idlemesh/gpu/array"
	"idlemesh/sandbox/guest"
)

const (
	// maxQuoted is the size in bytes of the longest request that is remembered as it is.
	maxQuoted = 256
	// maxHashed is the size in bytes of the longest request that is counted. Hashing 1 GiB in the sandbox would take
	// minutes.
	maxHashed = 64 << 20
)

var (
	capacity = flag.Int("capacity", 1<<16, "count up to `N` different requests")

	counts    *array.Array       // nil until the first request
	names     []string           // of the requests, in the order of their counts
	positions = map[string]int{} // of each name
)

// The node calls serve for each request, and takes snapshots between two calls.
//
//lint:ignore U1000 The node calls it.
//go:wasmexport serve
func serve() {
	guest.ServeCall(func(call *guest.Call) {
		_, err := call.Write(count(call))
		check(err)
	})
}

// count increments the counter of a call's request on the device, and returns the reply: the new count, or why the
// request cannot be counted.
func count(call *guest.Call) []byte {
	if call.Size() > maxHashed {
		return fmt.Appendf(nil, "too large: the service counts requests of up to %d MiB\n", maxHashed>>20)
	}
	if counts == nil {
		flag.Parse()
		counts = array.Zeros(*capacity).AsType(array.Int32)
	}
	name := nameOf(call)
	position, known := positions[name]
	if !known && len(positions) == *capacity {
		return fmt.Appendf(nil, "full: the service counts %d different requests\n", *capacity)
	}
	if !known {
		position = len(positions)
		positions[name] = position
		names = append(names, name)
	}
	counts = counts.AddAt(1, position)
	check(array.Eval(counts))
	got, err := counts.At(position).Int32s()
	check(err)
	return fmt.Appendln(nil, got[0])
}

// nameOf returns a request in quotes or, if it is long, its hash. A long request is read in pieces, so it need not fit
// in the module's memory.
func nameOf(call *guest.Call) string {
	request := io.NewSectionReader(call, 0, call.Size())
	if call.Size() <= maxQuoted {
		text, err := io.ReadAll(request)
		check(err)
		return strconv.Quote(string(text))
	}
	hash := sha256.New()
	_, err := io.Copy(hash, request)
	check(err)
	return fmt.Sprintf("sha256:%x", hash.Sum(nil))
}

// The tenant's machine calls writeOutputs on a snapshot of the service.
//
//lint:ignore U1000 The tenant's machine calls it.
//go:wasmexport write_outputs
func writeOutputs() {
	var text []byte
	if len(names) > 0 {
		all, err := counts.Int32s() // A slice of the array would need a kernel, which cannot run here.
		check(err)
		for i, name := range names {
			text = fmt.Appendln(text, all[i], name)
		}
	}
	check(os.WriteFile("/out/counts.txt", text, 0o666))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {} // The node does not call main.
