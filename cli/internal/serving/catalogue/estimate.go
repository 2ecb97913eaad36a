package catalogue

import (
	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
)

// Class returns the class of the kernels on which the model's replicas spend most of their time.
func (e *Entry) Class() record.Class {
	if e.Pipeline != nil {
		return 0
	}
	return record.MemoryBound
}

// EstimateRequest returns the approximate price in credits of one request that is not batched with others. Each
// generated token costs what Estimate says. A language model reads its weights once for the whole prompt.
func (e *Entry) EstimateRequest(p record.Params, rate record.Amount, prompt, completion int) float64 {
	perToken := e.Estimate(p, rate) / 1e6
	if e.Pipeline != nil {
		return perToken * float64(prompt)
	}
	reference := kernel.Reference{FLOPS: p.FLOPS, Bandwidth: p.Bandwidth}
	picos := reference.Picoseconds(kernel.Cost{FLOP: 2 * e.Weights * uint64(max(prompt, 0)), Bytes: e.Size()})
	return apikey.Price(record.Work(picos/1000), min(rate, p.Reserve)).Credits() + perToken*float64(completion)
}
