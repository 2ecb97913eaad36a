package replica

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"idlemesh/cli/internal/serving/catalogue"
	"idlemesh/gpu/model/llm"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/delay"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/wire"
)

// A Splitter lets a Mesh divide a language model by layers: over the GPUs of one node if they can hold it, and
// otherwise over several nodes, with one job for each stage. It is safe for concurrent use.
type Splitter struct {
	// MultiGPU returns the multichat module. Nil means that each GPU of a node gets a job of its own.
	MultiGPU func(context.Context) ([]byte, error)
	// Trace, if not nil, is called concurrently after each call to a stage that is a job of its own.
	Trace func(StageCall)

	mu   sync.Mutex
	used map[deviceID]uint64 // memory of the running stages, which offers do not show
}

// A StageCall is one call to a stage, including the network's round trip.
type StageCall struct {
	Replica    string // name of the head's job
	Stage      int
	MicroBatch uint64 // number of the micro-batch that the stage has returned, or zero
	Tokens     int    // in that micro-batch
	Began      time.Time
	Took       time.Duration
}

type deviceID struct {
	node  record.NodeID
	index int
}

func idOf(o wire.NodeOffer) deviceID {
	return deviceID{o.Node, slices.Max(append([]int{0}, o.Devices...))}
}

// reserve counts memory of a device as used until the returned function is called.
func (s *Splitter) reserve(d device, bytes uint64) (release func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.used == nil {
		s.used = map[deviceID]uint64{}
	}
	id := idOf(d.NodeOffer)
	s.used[id] += bytes
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.used[id] -= bytes; s.used[id] == 0 {
			delete(s.used, id)
		}
	})
}

// A split is a replica that is being divided into stages.
type split struct {
	Mesh
	model  *catalogue.Entry
	layers *catalogue.Layered
	stages []llm.Stage
}

// launchSplit starts a replica on several devices. It reports false if a split would not help.
func (m Mesh) launchSplit(
	ctx context.Context, model *catalogue.Entry, avoid []record.NodeID,
) (job Job, tried bool, err error) {
	s := &split{Mesh: m, model: model}
	devices, err := s.freeDevices(ctx, avoid)
	if err != nil || len(devices) == 0 {
		return job, err != nil, err
	}
	if s.layers, err = model.ByLayers(ctx, m.Client); err != nil {
		return job, true, err
	}
	var chosen []device
	if s.stages, chosen = onOneNode(s.layers, devices); chosen != nil && s.Splitter.MultiGPU != nil {
		job, err = s.launchOnOneNode(ctx, chosen)
	} else if s.stages, chosen = acrossNodes(s.layers, devices); len(chosen) > 1 {
		job, err = s.launchAcrossNodes(ctx, chosen)
	} else if len(chosen) == 1 { // Memory is not what keeps the model off this device.
		return job, false, nil
	} else {
		err = s.tooSmall(devices)
	}
	job.Memory = model.Memory // Stopping this replica would make room for another.
	return job, true, err
}

func (s *split) tooSmall(devices []device) error {
	var total uint64
	for _, d := range devices {
		total += d.free
	}
	return fmt.Errorf("%w: the model needs %s of device memory, and more if it is split; "+
		"the free devices have %s in all; add it with a smaller --context or --cache, or with --kv-type q8_0",
		ErrNoNode, humanize.Size(s.model.Memory), humanize.Size(total))
}

// freeDevices returns the devices that could run a stage now, with their distances and speeds.
func (s *split) freeDevices(ctx context.Context, avoid []record.NodeID) (devices []device, err error) {
	r := s.request(s.model)
	r.Needs.VRAM = 0
	offers, err := s.Client.Offers(ctx, r)
	reference := float64(s.Client.Mesh().Value.Params.Bandwidth)
	s.Splitter.mu.Lock()
	for _, o := range offers {
		if len(o.Why) == 0 && !slices.Contains(avoid, o.Node) {
			devices = append(devices, device{
				NodeOffer: o, free: o.Device.VRAM - min(s.Splitter.used[idOf(o)], o.Device.VRAM),
				bandwidth: reference * float64(max(o.Device.Speed, 1)) / 1000,
			})
		}
	}
	s.Splitter.mu.Unlock()
	if len(devices) > 1 {
		s.measure(ctx, r, avoid, devices)
	}
	return devices, err
}

// measure fills in the round trips, and replaces the advertised speeds by the benchmarks of decoding. A mesh of an
// older release may give neither.
func (s *split) measure(ctx context.Context, r client.Request, avoid []record.NodeID, devices []device) {
	const benchmarkBytes = 1.1e9 * 36 / 32 // See record.Bench.Tokens.
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	r.Shards = maxStages
	survey, err := s.Client.Survey(ctx, r, avoid)
	if err != nil {
		s.Log.Debug("cannot measure round trips to providers", "why", err)
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	for i := range devices {
		d := &devices[i]
		if j := slices.IndexFunc(survey.Nodes, func(n client.Distance) bool { return n.Node == d.Node }); j >= 0 {
			d.roundTrip = cmp.Or(survey.Nodes[j].Measured, survey.Nodes[j].Estimate)
		}
		asking.Go(func() {
			benchmarks, _ := s.Client.Benchmarks(ctx, d.Node)
			for _, b := range benchmarks {
				if b.Model == d.Device.Model && b.Tokens > 0 {
					d.bandwidth = benchmarkBytes * float64(b.Tokens) / 1000
				}
			}
		})
	}
}

// announce states the plan and its speed, before anything is uploaded or paid for.
func (s *split) announce(over string, devices []device) {
	s.Log.Info("no device fits the model; splitting it", "model", s.model.Name, "over", over, "layers",
		layerCounts(s.stages...), "expected", fmt.Sprintf("%.3g tokens/s", expectedSpeed(s.layers, s.stages, devices)))
}

func (s *split) launchOnOneNode(ctx context.Context, devices []device) (job Job, err error) {
	for i := 1; i < len(devices); i++ {
		devices[i].roundTrip = 0
	}
	s.announce(fmt.Sprintf("%d GPUs of one node", len(devices)), devices)
	r := s.request(s.model)
	r.Needs.GPUs, r.Needs.VRAM = uint32(len(s.stages)), 0
	for _, stage := range s.stages {
		r.Needs.VRAM = max(r.Needs.VRAM, s.layers.Memory(stage))
	}
	r.Args, r.Inputs = append(r.Args, layersArg(s.stages...)), s.layers.Inputs(s.layers.Whole())
	if r.Module, err = s.Splitter.MultiGPU(ctx); err != nil {
		return job, err
	}
	return s.startOn(ctx, r, devices...)
}

// startOn starts a job on some devices of one node. The node chooses the devices itself, among those that fit.
func (s *split) startOn(ctx context.Context, r client.Request, devices ...device) (Job, error) {
	offers, err := s.Client.Offers(ctx, r)
	if err != nil {
		return Job{}, err
	}
	dearest := slices.MaxFunc(devices, func(a, b device) int { return cmp.Compare(a.Rate, b.Rate) })
	r.Needs.Node, r.MaxPrice = dearest.Node, min(secondPrice(dearest.NodeOffer, offers), r.MaxPrice)
	var reservations []func()
	for _, d := range devices {
		reservations = append(reservations, s.Splitter.reserve(d, r.Needs.VRAM))
	}
	release := func() {
		for _, release := range reservations {
			release()
		}
	}
	job, err := s.start(ctx, r, s.model)
	if err != nil {
		release()
		return job, err
	}
	stop := job.Stop
	job.Stop = func() { stop(); release() }
	return job, nil
}

func (s *split) startStage(ctx context.Context, i int, d device) (Job, error) {
	r := s.request(s.model)
	r.Name = fmt.Sprintf("%s, stage %d of %d", r.Name, i+1, len(s.stages))
	r.Args = append(r.Args, layersArg(s.stages...), fmt.Sprint("-stage=", i))
	r.Needs.VRAM, r.Inputs = s.layers.Memory(s.stages[i]), s.layers.Inputs(s.stages[i])
	return s.startOn(ctx, r, d)
}

// launchAcrossNodes starts all stages at once, and keeps none unless all have started.
func (s *split) launchAcrossNodes(ctx context.Context, devices []device) (Job, error) {
	s.announce(fmt.Sprintf("%d devices", len(devices)), devices)
	jobs, started := make([]Job, len(devices)), make([]bool, len(devices))
	starting, gang := errgroup.WithContext(ctx)
	var blame sync.Once
	var failed Job
	var watching sync.WaitGroup
	defer watching.Wait()
	for i, d := range devices {
		starting.Go(func() (err error) {
			jobs[i], err = s.startStage(gang, i, d)
			started[i] = err == nil
			if err != nil {
				blame.Do(func() { failed.Node = jobs[i].Node })
				return err
			}
			// Watch each stage as soon as it starts, or the gateway would end it as unattended while the other stages
			// load. If a stage is lost, the router deals with that.
			wait := jobs[i].Wait
			watching.Go(func() { _ = wait(gang) })
			return nil
		})
	}
	if err := starting.Wait(); err != nil {
		for i, job := range jobs {
			if started[i] {
				job.Stop()
			}
		}
		return failed, err
	}
	return newStageRouter(jobs, s.replace, s.Splitter.Trace, s.Log.With("model", s.model.Name)).job(), nil
}

// replace starts a stage on another node than the one that has lost it. It gives up if no device is free for a while,
// so that the model can be divided differently.
func (s *split) replace(ctx context.Context, i int, lost record.NodeID) (Job, error) {
	avoid, err := []record.NodeID{lost}, ErrNoNode
	for end := time.Now().Add(nodeBackoff); time.Now().Before(end) && ctx.Err() == nil; {
		var devices []device
		devices, err = s.freeDevices(ctx, avoid)
		devices = slices.DeleteFunc(devices, func(d device) bool { return d.free < s.layers.Memory(s.stages[i]) })
		if len(devices) == 0 {
			err = cmp.Or(err, ErrNoNode)
			delay.Sleep(ctx, time.Second)
			continue
		}
		size := s.layers.Size(s.stages[i])
		d := slices.MinFunc(devices, func(a, b device) int { return cmp.Compare(a.tokenTime(size), b.tokenTime(size)) })
		var job Job
		if job, err = s.startStage(ctx, i, d); err == nil {
			return job, nil
		}
		avoid = append(avoid, d.Node)
	}
	return Job{}, cmp.Or(context.Cause(ctx), err)
}
