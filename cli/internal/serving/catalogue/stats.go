package catalogue

import (
	"context"
	"slices"
	"strings"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/gpu/kernel"
	"idlemesh/gpu/model/pipeline"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/wire"
)

// Label is the key of the job label that identifies a replica's model. The label's value is Entry.Hash.
const Label = "model"

// Stats describe a model's performance and placement, based on this account's recent jobs.
type Stats struct {
	Figures []DeviceStats `json:"figures"`
	Warm    []Placement   `json:"warm"`
	// Rate is that of the most expensive running replica, or zero.
	Rate record.Amount `json:"-"`
}

// DeviceStats are the measured speed and price on one device model, from settled receipts. The figures are per
// generated token, but include the time and cost of processing prompts.
type DeviceStats struct {
	Device     string        `json:"device"`
	Simulated  bool          `json:"simulated,omitempty"`
	Tokens     float64       `json:"tokens"`
	PerSecond  float64       `json:"tokens_per_second"`
	PerMillion float64       `json:"credits_per_million_tokens"`
	At         record.Millis `json:"measured_unix_ms"` // time of the newest receipt
	Entry      uint64        `json:"entry"`            // ledger index of the newest receipt
	// Benchmark is set if the figures are instead from the publisher's timed request, with the network's delays.
	Benchmark bool `json:"benchmark,omitempty"`

	seconds, credits float64
}

// A Placement is a node that currently has the model loaded, or a copy of its files.
type Placement struct {
	Node   record.NodeID `json:"node"`
	Device record.Device `json:"device"`
	Job    string        `json:"job"`
	// Cached is set instead of Job for a node that has downloaded a published model. It is the fraction that it has.
	Cached float64 `json:"cached,omitempty"`
	// Model is the name under which the replica serves. Entries with the same files have the same replicas in Stats.
	Model string `json:"-"`
}

// HasTokenRate reports whether tokens measure the model's work. An image takes as long whatever its prompt's length.
func (e *Entry) HasTokenRate() bool { return e.Task() != pipeline.Images }

// Stats queries the mesh for the model's 32 most recent replicas.
func (e *Entry) Stats(ctx context.Context, cl *client.Client) (Stats, error) {
	s := Stats{Figures: []DeviceStats{}, Warm: []Placement{}}
	for job, err := range cl.Jobs(ctx, wire.JobsRequest{Labels: map[string]string{Label: e.Hash}, Limit: 32}) {
		if err != nil {
			return s, err
		}
		model, _, _ := strings.Cut(job.Name, ", stage ") // A split model has a job for each stage.
		for task, err := range cl.Tasks(ctx, job.Job) {
			switch {
			case err != nil:
				return s, err
			case task.State == "running" && task.Device != nil:
				s.Warm = append(s.Warm, Placement{
					Node: task.Node, Device: *task.Device, Job: job.Job.JobID(), Model: model,
				})
				s.Rate = max(s.Rate, task.Rate)
			case task.Receipt != nil && task.Receipt.Value.End.Paid() && e.HasTokenRate():
				// Ignore the error, because the manifest is deleted once the job's retention period is over.
				m, _ := cl.Manifest(ctx, task.Receipt.Value)
				if i := slices.IndexFunc(m.Metrics, func(m record.Metric) bool {
					return m.Name == "tokens" && m.Value >= 1 && m.Value < 1e15
				}); i >= 0 {
					s.add(task, m.Metrics[i].Value, job.Ended)
				}
			}
		}
	}
	return s, nil
}

// StatsOf is like Entry.Stats, but a model without a replica of its own gets the rate and the nodes of those that it
// shares with the other adapters of its base model.
func (c Catalogue) StatsOf(ctx context.Context, cl *client.Client, e *Entry) (Stats, error) {
	s, err := e.Stats(ctx, cl)
	if err != nil || s.Rate != 0 {
		return s, err
	}
	served, _ := c.List() // A server also leaves out the entries that are invalid.
	for _, joined := range ShareBases(slices.DeleteFunc(served, func(o Entry) bool { return c.Stopped(o.Name) })) {
		if m, _ := joined.Member(e.Name); m != nil && joined.Hash != e.Hash {
			shared, err := joined.Stats(ctx, cl)
			s.Rate, s.Warm = shared.Rate, shared.Warm
			for i := range s.Warm {
				s.Warm[i].Model = e.Name
			}
			return s, err
		}
	}
	return s, nil
}

func (s *Stats) add(task wire.TaskInfo, tokens float64, at record.Millis) {
	r := task.Receipt.Value
	i := slices.IndexFunc(s.Figures, func(f DeviceStats) bool {
		return f.Device == r.Device.Model && f.Simulated == r.Device.Simulated
	})
	if i < 0 {
		i, s.Figures = len(s.Figures), append(s.Figures,
			DeviceStats{Device: r.Device.Model, Simulated: r.Device.Simulated, At: at, Entry: task.Entry})
	}
	f := &s.Figures[i]
	f.Tokens += tokens
	// Measure speed by compute time. Wall time would include the hours that the replica sat idle.
	f.seconds += float64(max(r.Usage.Kernel+r.Usage.Fuel, 1)) / 1e9
	f.credits += apikey.Price(r.Usage.Work, task.Rate).Credits()
	f.PerSecond, f.PerMillion = f.Tokens/f.seconds, 1e6*f.credits/f.Tokens
}

// Estimate returns the approximate price in credits of a million tokens for a single unbatched request. It assumes
// that each token reads all weights and uses some fuel (metered guest CPU work). For an embedding model or a reranker,
// it counts the kernels of full batches. It is zero for a model that takes no text.
func (e *Entry) Estimate(p record.Params, rate record.Amount) float64 {
	const fuel = 350_000
	reference := kernel.Reference{FLOPS: p.FLOPS, Bandwidth: p.Bandwidth}
	if e.Pipeline != nil {
		nanosPerMillion := reference.Picoseconds(kernel.Cost{FLOP: e.Pipeline.FLOP, Bytes: e.Pipeline.Bytes})
		return apikey.Price(record.Work(nanosPerMillion), min(rate, p.Reserve)).Credits()
	}
	picos := reference.Picoseconds(kernel.Cost{FLOP: 2 * e.Weights, Bytes: e.Size()})
	return apikey.Price(1e6*(record.Work(picos/1000)+p.GuestWork(fuel)), min(rate, p.Reserve)).Credits()
}
