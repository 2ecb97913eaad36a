package servecmd

import (
	"cmp"
	"context"
	"path/filepath"
	"sync"
	"time"

	"idlemesh/cli/internal/serving/apikey"
	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/cli/internal/serving/openai"
	"idlemesh/cli/internal/serving/replica"
	"idlemesh/ledger/record"
)

// batchIdle is how long a replica that only batches use is kept, and so pays rent, after its last request.
const batchIdle = 30 * time.Second

// openBatches returns the batches of the home, and a function that runs them until its context is cancelled. Batches
// are bronze work. They share the server's replicas if those are bronze too, and have their own otherwise.
func (s *server) openBatches(api openai.API) (_ *openai.Batches, run func(context.Context), err error) {
	if s.mesh.Terms.Tier > record.Bronze {
		bronze := &server{Commands: s.Commands, catalogue: s.catalogue, cfg: s.cfg, mesh: s.mesh, splitter: s.splitter}
		bronze.mesh.Terms.Tier = record.Bronze
		api.Pool = replica.New(bronze.models, bronze.launch, replica.Config{
			Max: s.cfg.Max, Idle: min(s.cfg.Idle, batchIdle), ShareBases: s.cfg.ShareBases, Demand: s.cfg.Demand,
			Log: s.cfg.Log.With("for", "batches"),
		})
	}
	batches, err := openai.OpenBatches(openai.BatchConfig{
		API: api, Dir: filepath.Join(s.catalogue.Home, "batches"), Keys: apikey.In(s.catalogue.Home),
		OnDemand: func(model *catalogue.Entry, prompt, completion int) float64 {
			// Without an on-demand replica, the batch's own rate is the best guess at what one would get.
			rate := cmp.Or(s.pool.Rate(model.Name), api.Pool.Rate(model.Name))
			return model.EstimateRequest(s.mesh.Client.Mesh().Value.Params, rate, prompt, completion)
		},
	})
	return batches, func(ctx context.Context) {
		var pool sync.WaitGroup
		defer pool.Wait()
		if api.Pool != s.pool {
			pool.Go(func() { api.Pool.Run(ctx) })
		}
		batches.Run(ctx)
	}, err
}
