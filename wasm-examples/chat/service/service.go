// Package service is the body of the chat and multichat modules. Package protocol defines its requests.
//
// The job input named "model" is a GGUF file, with any further parts in "model.2" and so on. With -layers, the inputs
// are instead the files of llm.ByLayers that the job's stages need.
package service

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/batching"
	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
	"idlemesh/gpu/model/protocol"
	"idlemesh/sandbox/guest"
)

const notAReplica = "this job is a replica of meshctl serve; send requests to its HTTP API\n"

type options struct {
	limits                  llm.BatchLimits
	reference               kernel.Reference
	kv                      llm.KVType
	fuel                    uint64
	adapter, draft, guesses bool
	stages                  []llm.Stage // nil unless the model is stored by layers
	only, adapters          int
}

func parseOptions() (o options) {
	set := flag.NewFlagSet(protocol.Signature, flag.ExitOnError)
	set.IntVar(&o.limits.Texts, "batch", 16, "maximum number of concurrent sequences")
	set.IntVar(&o.limits.Context, "context", 4096, "maximum tokens in a prompt and its completion")
	set.IntVar(&o.limits.Cache, "cache", 8192, "size of the KV cache in tokens, over all sequences")
	set.Var(&o.kv, "kv", "element type of the KV cache: f32, f16 or q8_0")
	set.Uint64Var(&o.reference.FLOPS, "flops", 0, "FLOP/s of the reference GPU, for metering each request")
	set.Uint64Var(&o.reference.Bandwidth, "bandwidth", 0,
		"memory bandwidth of the reference GPU in bytes/s, for metering")
	set.Uint64Var(&o.fuel, "fuel", 50, "fuel units that count as one nanosecond of work")
	set.BoolVar(&o.adapter, "adapter", false, "apply the LoRA adapter in the job input named adapter")
	set.IntVar(&o.adapters, "adapters", 0, "number of job inputs, from adapter.1 on, among which requests choose")
	set.BoolVar(&o.guesses, "speculate", true, "use speculative decoding")
	set.BoolVar(&o.draft, "draft", false, "speculate with the model in the job input named draft")
	set.Func("layers", "number of layers in each stage, such as 8,11,11", func(list string) error {
		first := 0
		for i, count := range strings.Split(list, ",") {
			n, err := strconv.Atoi(count)
			if err != nil {
				return err
			}
			o.stages, first = append(o.stages, llm.Stage{Head: i == 0, First: first, End: first + n}), first+n
		}
		return nil
	})
	set.IntVar(&o.only, "stage", -1, "run only this stage, counted from 0, instead of one stage on each device")
	_ = set.Parse(os.Args[1:]) // Parse exits on an error.
	return o
}

// Run serves requests until the job is stopped. The callback selects a device, and is nil if the module cannot.
func Run(setDevice func(int) error) {
	debug.SetMemoryLimit(768 << 20) // A job has 1 GiB of memory by default.
	o := parseOptions()
	switch checking := guest.Checking(); {
	case checking != nil:
		if o.only < 0 && len(o.stages) <= 1 { // One stage of a split model cannot compute a completion.
			o.draft = false
			verify(checking, o.engine())
		}
	case o.only >= len(o.stages) || o.only < 0 && len(o.stages) > 1 && setDevice == nil:
		check(errors.New("-stage must name one of the stages of -layers"))
	case o.only > 0:
		serveStage(o)
	case o.only == 0:
		head, err := batching.NewHead(o.engine(), len(o.stages))
		check(err)
		serveHead(head)
	case len(o.stages) > 1:
		e := o.engine()
		var others []*llm.Batch
		for i := 1; i < len(o.stages); i++ {
			check(setDevice(i))
			others = append(others, o.load(i))
		}
		p, err := batching.NewPipeline(e, others)
		check(err)
		serve(e, p.Answer, p.Err)
	default:
		e := o.engine()
		serve(e, e.Answer, e.Err)
	}
}

// load loads a stage, or the whole model if it has none.
func (o options) load(stage int) *llm.Batch {
	with := llm.BatchOptions{KV: o.kv, SlidingWindow: true}
	if o.stages != nil {
		with.Stage = &o.stages[stage]
	}
	model, err := with.Open(guest.Device{}, "/in/model", open, o.limits)
	check(err)
	if o.adapter {
		check(model.AdaptFile("/in/adapter"))
	}
	for i := range o.adapters {
		r, err := open(fmt.Sprint("/in/adapter.", i+1))
		check(err)
		a, err := lora.Read(r)
		check(err)
		check(model.AddAdapter(a))
	}
	o.reference.Kernels = guest.KernelVersion()
	model.Reference = o.reference
	check(model.UseKernels(o.reference.Kernels))
	return model
}

func (o options) engine() *batching.Engine {
	model, speculation := o.load(0), batching.Speculation{Off: !o.guesses}
	if o.draft {
		draft, err := llm.BatchOptions{KV: o.kv}.Open(guest.Device{}, "/in/draft", open, o.limits)
		check(err)
		draft.Reference, draft.Tokenizer, speculation.Draft = o.reference, nil, draft
	}
	e := batching.New(model, o.guestWork())
	e.Speculation = speculation
	return e
}

// guestWork returns a function that measures this module's work. In the sandbox, the clock advances with the
// instructions executed.
func (o options) guestWork() func() uint64 {
	began := time.Now()
	return func() uint64 { return uint64(time.Since(began)) / max(o.fuel, 1) }
}

func serve(e *batching.Engine, answer func(protocol.Call) protocol.Reply, failed func() error) {
	guest.Serve(func(b []byte) []byte {
		call, err := protocol.Decode[protocol.Call](b)
		if err != nil {
			return []byte(notAReplica)
		}
		reply := answer(call)
		check(failed())
		guest.Metric("tokens", float64(e.Written))
		reportDrafts(e)
		return protocol.Encode(reply)
	})
}

func reportDrafts(e *batching.Engine) {
	guest.Metric("drafted_tokens", float64(e.Drafted))
	guest.Metric("accepted_tokens", float64(e.Accepted))
}

// serveHead reports no metric named tokens, because a model's speed cannot be computed from the receipt of one stage.
func serveHead(h *batching.Head) {
	guest.Serve(func(b []byte) []byte {
		q, errHead := protocol.DecodeSplit[protocol.HeadCall](b)
		call, err := protocol.Decode[protocol.Call](q.Call)
		if errHead != nil || err != nil {
			return []byte(notAReplica)
		}
		reply := h.AnswerHead(q, call)
		check(h.Err())
		reportDrafts(h.Engine)
		return protocol.EncodeSplit(reply)
	})
}

func serveStage(o options) {
	model := o.load(o.only)
	stage := batching.NewStage(model, o.guestWork())
	guest.Serve(func(b []byte) []byte {
		batch, err := protocol.DecodeSplit[protocol.MicroBatch](b)
		if err != nil {
			return []byte(notAReplica)
		}
		batch = stage.Run(batch)
		check(model.Err)
		return protocol.EncodeSplit(batch)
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
