// Tensors is the durable service that holds a PyTorch script's tensors, and runs its graphs on them.
//
// The job input "model.onnx" has the weights that the client can load. Package service describes the calls.
package main

import (
	"flag"
	"fmt"
	"log"

	"idlemesh/gpu/model/onnx/job"
	"idlemesh/gpu/model/onnx/service"
	"idlemesh/sandbox/guest"
	"idlemesh/wasm-examples/internal/tensorhost"
)

var (
	current *service.Service // nil until the first call
	// The tensors are on the device, so the heap is small, and without ballast it would be collected every few calls.
	//lint:ignore U1000 It only has to stay reachable.
	ballast []byte
)

// The node calls serve for each message, and takes snapshots between two calls.
//
//lint:ignore U1000 The node calls it.
//go:wasmexport serve
func serve() {
	guest.ServeCall(func(call *guest.Call) {
		if current == nil {
			start()
		}
		check(current.Serve(call, call))
	})
	// Ending here keeps the node from taking another snapshot. The end may overtake the reply, so that is printed too.
	if current.IsTorn() {
		fmt.Printf("%x\n", current.FailedReply())
		log.Fatal(current.Err())
	}
}

func start() {
	log.SetFlags(0)
	log.SetPrefix("tensors: ")
	ballast = make([]byte, 8<<20)
	var flags job.Flags
	flags.Register(flag.CommandLine)
	flag.Parse()
	var err error
	current, err = tensorhost.Start(flags)
	check(err)
}

// The tenant's machine calls writeOutputs on a snapshot of the service.
//
//lint:ignore U1000 The tenant's machine calls it.
//go:wasmexport write_outputs
func writeOutputs() {
	if current != nil {
		check(tensorhost.Save(current))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {} // The node does not call main.
