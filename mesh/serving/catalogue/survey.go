package catalogue

import (
	"context"
	"slices"

	"idlemesh/gpu/kernel"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/serving/apikey"
	"idlemesh/mesh/wire"
)

// Label marks the jobs that serve a model, with its Hash.
const Label = "model"

// A Survey is what the mesh knows of a model, by this account's last jobs with it.
type Survey struct {
	Figures []Figure `json:"figures"`
	Warm    []Place  `json:"warm"`
}

// A Figure is how a class of devices has done, by settled receipts. The time and price of
// prompts count towards the tokens that were written.
type Figure struct {
	Device     string        `json:"device"`
	Simulated  bool          `json:"simulated,omitempty"`
	Tokens     float64       `json:"tokens"`
	PerSecond  float64       `json:"tokens_per_second"`
	PerMillion float64       `json:"credits_per_million_tokens"`
	At         record.Millis `json:"measured_unix_ms"` // of the newest receipt
	Entry      uint64        `json:"entry"`            // likewise

	seconds, credits float64
}

// A Place is a node that holds the model.
type Place struct {
	Node   record.NodeID `json:"node"`
	Device record.Device `json:"device"`
	Job    string        `json:"job"`
}

// Survey asks the mesh.
func (e *Entry) Survey(ctx context.Context, cl *client.Client) (Survey, error) {
	s := Survey{Figures: []Figure{}, Warm: []Place{}}
	for job, err := range cl.Jobs(ctx, wire.JobsRequest{Labels: map[string]string{Label: e.Hash}, Limit: 32}) {
		if err != nil {
			return s, err
		}
		for task, err := range cl.Tasks(ctx, job.Job) {
			switch {
			case err != nil:
				return s, err
			case task.State == "running" && task.Device != nil:
				s.Warm = append(s.Warm, Place{task.Node, *task.Device, job.Job.JobID()})
			case task.Receipt != nil && task.Receipt.Value.End.Paid():
				m, _ := cl.Manifest(ctx, task.Receipt.Value) // is gone after the job's retention
				if i := slices.IndexFunc(m.Metrics, func(m record.Metric) bool { return m.Name == "tokens" && m.Value >= 1 && m.Value < 1e15 }); i >= 0 {
					s.add(task, m.Metrics[i].Value, job.Ended)
				}
			}
		}
	}
	return s, nil
}

func (s *Survey) add(task wire.TaskInfo, tokens float64, at record.Millis) {
	r := task.Receipt.Value
	i := slices.IndexFunc(s.Figures, func(f Figure) bool { return f.Device == r.Device.Model && f.Simulated == r.Device.Simulated })
	if i < 0 {
		i, s.Figures = len(s.Figures), append(s.Figures, Figure{Device: r.Device.Model, Simulated: r.Device.Simulated, At: at, Entry: task.Entry})
	}
	f := &s.Figures[i]
	f.Tokens += tokens
	f.seconds += float64(max(r.Usage.Kernel+r.Usage.Fuel, 1)) / 1e9 // not the wall's, which has the idle hours
	f.credits += apikey.Price(r.Usage.Work, task.Rate).Credits()
	f.PerSecond, f.PerMillion = f.Tokens/f.seconds, 1e6*f.credits/f.Tokens
}

// Estimate is the credits for a million tokens of an answer that has a replica to itself: each reads
// all weights, and takes some fuel.
func (e *Entry) Estimate(p record.Params, rate record.Amount) float64 {
	const fuel = 350_000
	picos := kernel.Reference{FLOPS: p.FLOPS, Bandwidth: p.Bandwidth}.Picoseconds(kernel.Cost{FLOP: 2 * e.Weights, Bytes: e.Size()})
	return apikey.Price(1e6*(record.Work(picos/1000)+p.GuestWork(fuel)), min(rate, p.Reserve)).Credits()
}
