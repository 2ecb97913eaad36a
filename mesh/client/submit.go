package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/blob"
	"idlemesh/mesh/wire"
)

// A Request describes a job. Its fields mirror the flags of `submit` and the keys of job.yaml. Zero values select the
// defaults noted below.
type Request struct {
	Name   string // display name of the module
	Module []byte
	Args   []string
	Env    map[string]string
	Labels map[string]string
	Inputs []Input
	Shards uint32      // number of tasks; default 1
	Tier   record.Tier // default bronze
	// MaxPrice is per hour of reference-GPU work; zero means 0.50 credits.
	MaxPrice record.Amount
	// MaxTotal caps the whole job and is held in escrow; zero means an hour of
	// reference-GPU work for each task.
	MaxTotal record.Amount
	Needs    record.Needs
	Limits   record.Limits // defaults: 1 GiB of memory, 1 hour, 1 GiB of output
	// Nearby places the tasks by the tenant's own round trips, and overrides Needs.Near and Needs.MaxRTT.
	// Client.NearMe sets it. A durable service that names no node, region or distance gets it by default.
	Nearby *record.Nearby
	// Retries is how many times a task is run again after its node is lost.
	Retries uint32
	// Preemptions is how many times a task may be preempted by a task of a higher tier.
	Preemptions uint32
	Retention   time.Duration // how long outputs are kept; by default 7 days, and files until they are downloaded
	Expires     time.Duration // time allowed to find a provider; default 1 hour, plus Limits.Wall with Retries
	Record      bool          // record transcripts so that tasks can be replayed
	Service     bool          // the module serves requests; reaching its time limit counts as success
	// NoRetention stores the job's data under keys of its own, so that Erase can delete every copy, including those
	// of providers. Retention then defaults to one day, and applies only if Erase is not called.
	NoRetention bool
	// Pool gang-schedules the shards: they start together, one per node, and communicate by rank. Retries and
	// Preemptions are ignored unless the pool is elastic.
	Pool bool
	// Elastic makes a pool with Retries replace a lost task while the others wait. The module must then handle
	// guest.ErrPoolChanged, and rank 0 has the job's result. The tasks may run on separate devices of one node.
	Elastic bool
	// Exchanged is the number of bytes that each task of an elastic pool will receive from the others, if that is known.
	// Unless the account's storage quota has room for them, the job is quoted as unchecked, and refused with Verify.
	Exchanged uint64
	// Overflow is how long tasks wait for the tenant's owned or reserved nodes before they go to the open market.
	// Zero means 30 seconds, and a negative value means that they never do. A pool cannot have a negative value.
	Overflow time.Duration
	// Audit says who else may read the data needed for a replay. AuditAny also enables the Record option, and cannot
	// be combined with Secrets.
	Audit record.Audit
	// Auditors lists the keepers that may audit the job. It must include at least a quorum. With AuditAny, nil means
	// all keepers.
	Auditors []record.NodeID
	// Verify has every task recomputed before the job ends, which doubles its price. Otherwise a sample of the tasks is
	// checked at no charge, unless the job has Secrets, NoRetention or the audit mode none. A job that is too large
	// for every checker is refused with Verify, and is otherwise not checked; see Forecast.
	Verify bool
	// Exact runs the job only on devices that compute the same bits as a CPU. Otherwise another device may get the job
	// if no exact one matches, or if the job asks for inexact math.
	Exact bool
	// Delegates lists the standby gateways, which store a copy of the job's data and take over if its gateway fails.
	// Nil means up to two other gateways.
	Delegates []record.NodeID
	// Secrets maps file names to the contents that the module sees under /run/secrets. They are encrypted with the
	// public key in Holder, which must belong to the node in Needs.Node. Only that node can read them. The node must
	// be chosen in advance. Otherwise the tenant would have to be online after the auction, or the gateway would have
	// to know the secrets.
	Secrets map[string][]byte
	Holder  record.PublicKey
	// Preflight refuses the job before its upload if Forecast predicts a refusal. If the quota or the balance refuses
	// the job later, what was uploaded is deleted.
	Preflight bool
	// Progress, if not nil, is called with byte counts, first for the "read" phase and then for the "upload" phase.
	// The phase "fetch" lies between them if the gateway fetches inputs from the hub. The phase "self-test" has no
	// counts, and comes first if the job must wait for a test of the user's own GPU.
	Progress func(what string, done, total int64)
	// NoHub uploads the inputs that have a HubSource too, and tells the gateway nothing of their origin.
	NoHub bool
	// HubFailed, if not nil, is called with the reason why such inputs are uploaded although the gateway has a hub.
	HubFailed func(error)
	// Unchecked, if not nil, is called before the upload if the mesh may have no machine that can check the job's
	// tasks. If isCertain is set, the mesh surely has none, and the job is submitted without checks.
	Unchecked func(why string, isCertain bool)

	secret   []byte // replaces the tenant's secret for a job without retention
	hashOnly bool   // nothing will be uploaded, so even a file that exceeds the quota is hashed

	uncheckable bool // no machine could check the tasks
	// isNearbyMild makes the auction weigh Nearby with its ordinary, mild penalty for distance.
	isNearbyMild bool
}

// An Input is a file or directory that the module sees at /in/Name.
type Input struct {
	Name string
	// Open opens the file at its start. It may be called more than once.
	Open func() (io.ReadCloser, error)
	// Dir makes the input a directory instead of a file. List says what of it is uploaded.
	Dir fs.FS
	// Send and Skip decide about the members of Dir, by patterns as in .gitignore. Skip leaves out whatever it matches.
	// Send admits ignored files and dot files. A pattern of Send without wildcards also overrides a wider one of Skip,
	// and admits the credential, the link or the tool's directory that it names.
	Send, Skip []string
	// Hidden adds the pattern ".*" to Send.
	Hidden bool
	Links  Links
	// Superseded holds the paths in Dir of the earlier results that this job's results will replace. Those that git
	// ignores are left out without a decision, unless that would send a part of them unasked.
	Superseded map[string]bool
	// Listing, if not nil, is a result of List, which the upload then need not repeat.
	Listing *Listing
	// Public stores the input unencrypted, once for all tenants. Anyone who knows its hash can then read it, and
	// providers that have it cached are preferred.
	Public bool
	// Source, if not nil, has the same content as Open, and lets it be uploaded without a copy on disk.
	Source *blob.Source
	// Stored, if not nil, replaces Open by data that is on the mesh already, and is not uploaded.
	Stored *Stored
	// Hub, if not nil, has the same content as Open, and saves its upload.
	Hub *HubSource
}

// Stored is data that some gateways hold: a blob of a published model, or outputs from Client.Outputs.
type Stored struct {
	Blob     record.Blob
	Gateways []record.NodeID
	// Files, unless it is nil, makes the data a directory, and replaces Blob.
	Files []record.Output
}

// Signed is a prepared job. It can safely be sent more than once.
type Signed struct {
	Job  record.Signed[record.Job]
	Body []byte // sealed

	uploads []record.Blob // set only with Request.Preflight
	// The upload function sends the job's module and inputs to another gateway.
	upload func(ctx context.Context, to record.NodeID) error
}

// Submit uploads the job's module and inputs, submits the job, and returns once its funds are in escrow.
func (c *Client) Submit(ctx context.Context, r Request) (wire.Admitted, error) {
	s, err := c.Prepare(ctx, r)
	if err != nil {
		return wire.Admitted{}, fmt.Errorf("submit: %w", err)
	}
	a, err := c.Send(ctx, s)
	if c.NamesRemovedGateway(ctx, s, err) {
		return c.Submit(ctx, r)
	}
	return a, err
}

// Quote asks which nodes could run the request and at what price. Nothing is uploaded or charged.
func (c *Client) Quote(ctx context.Context, r Request) (wire.QuoteReply, error) {
	ids, q, err := c.quoteRequest(ctx, r)
	if err != nil {
		return wire.QuoteReply{}, err
	}
	rep, err := wire.CallAny(ctx, c.picker, ids, wire.Quote, q)
	if err != nil || rep.Err == nil || q.Terms.Needs.MaxRTT > 0 {
		return rep, err
	}
	// A provider may reach only some gateways, and a job is then handed over to one of them.
	for _, id := range slices.DeleteFunc(c.picker.Order(ids)[1:], c.picker.Down) {
		var other wire.QuoteReply
		err := c.picker.Call(ctx, id, func(ctx context.Context, id record.NodeID) (err error) {
			other, err = wire.Call(ctx, c.endpoint, id, wire.Quote, q)
			return err
		})
		if err == nil && other.Err == nil {
			c.prefer(id)
			return other, nil
		}
	}
	return rep, nil
}

// quoteRequest returns the gateways that could admit a job, and the job's terms without its body. The terms name a
// standby if the job would have one, so that providers without that feature are not counted.
func (c *Client) quoteRequest(ctx context.Context, r Request) (ids []record.NodeID, q wire.QuoteRequest, err error) {
	if err := c.chooseKernels(ctx, &r); err != nil {
		return nil, q, err
	}
	if err := r.checkVerify(); err != nil {
		return nil, q, err
	}
	return c.quoteOfTerms(r)
}

// quoteOfTerms returns the gateways that could admit a job, and the request for its quote. The features of r must have
// been chosen already. The terms name a standby if the job would have one.
func (c *Client) quoteOfTerms(r Request) (ids []record.NodeID, q wire.QuoteRequest, err error) {
	if ids, err = c.gatewaysFor(r.Needs); err != nil {
		return nil, q, err
	}
	q.Terms, q.Nearby = c.terms(r, ids[0]), r.Nearby
	if all := c.inRegion(c.gatewaysFrom(ids[0]), r.Needs.Region); len(all) > 1 {
		q.Terms.Standbys = all[1:2]
	}
	return ids, q, nil
}

// Prepare uploads the job's module and inputs, seals its body and signs its terms. If the upload's gateway fails,
// Prepare continues with another one.
func (c *Client) Prepare(ctx context.Context, r Request) (s Signed, err error) {
	c.refreshIfDue(ctx)
	if err := c.chooseKernels(ctx, &r); err != nil {
		return s, err
	}
	if err := cmp.Or(r.checkNoRetention(), r.checkVerify()); err != nil {
		return s, err
	}
	r = c.placeNearCaller(ctx, r)
	if r.NoRetention {
		r.secret, r.Retention = random(32), cmp.Or(r.Retention, 24*time.Hour)
	}
	err = c.withBlobs(ctx, r, func(up *uploader, body record.Body) (err error) {
		if err := c.preflight(ctx, r, body); err != nil {
			return err
		}
		if err := c.chooseChecks(ctx, &r, body); err != nil {
			return err
		}
		s, err = c.prepare(r, up, body)
		if r.Preflight {
			s.uploads = up.blobs
			c.abandonIfRefused(ctx, s.uploads, c.gateways(), err)
		}
		return err
	})
	s.upload = func(ctx context.Context, to record.NodeID) error {
		c.forgetUploads()
		return c.withBlobs(ctx, r, func(up *uploader, _ record.Body) error {
			return up.explain(ctx, up.push(ctx, to, nil))
		})
	}
	return s, err
}

// withBlobs encrypts the request's module and inputs, and calls send while they are available for upload. If a file
// changes in the meantime, it starts again with a copy.
func (c *Client) withBlobs(ctx context.Context, r Request, send func(*uploader, record.Body) error) (err error) {
	for _, forceCopy := range []bool{false, true} {
		up := c.uploader(ctx, r.Progress)
		up.hashOnly = r.hashOnly
		up.forceCopy = forceCopy
		up.hubFailed = r.HubFailed
		if r.secret != nil {
			up.secret = r.secret
		}
		var body record.Body
		if body, err = up.collect(r); err == nil {
			err = send(up, body)
		}
		c.blobs.Return(up.lent...)
		if !errors.Is(err, blob.ErrChanged) {
			break
		}
	}
	return err
}

func (c *Client) prepare(r Request, up *uploader, body record.Body) (Signed, error) {
	gateways, err := c.gatewaysWithInputs(r)
	if err != nil {
		return Signed{}, err
	}
	named := c.terms(r, gateways[0])
	named.Standbys = r.Delegates
	if id, outside := c.Mesh().Value.OutsideRegion(named); outside {
		return Signed{}, wire.RefuseRegion(id, r.Needs.Region)
	}
	delegate, err := up.finish(gateways)
	if err != nil {
		return Signed{}, err
	}
	if err := c.sealSecrets(&body, r); err != nil {
		return Signed{}, fmt.Errorf("secrets: %w", err)
	}
	terms, m := c.terms(r, delegate), c.Mesh().Value
	if terms.Standbys, err = c.standbys(r, delegate); err != nil {
		return Signed{}, err
	}
	plain, err := record.Encode(body)
	if err != nil {
		return Signed{}, err
	}
	readers := slices.Concat([]record.PublicKey{c.key.PublicKey()}, m.GatewayKeys(terms.Gateways()), m.Judges(terms))
	sealed, err := c.sealer.Seal(plain, wire.SealBody, readers...)
	if err != nil {
		return Signed{}, err
	}
	terms.Body = blob.Sum(sealed)
	job, err := record.Sign(c.key, terms)
	return Signed{Job: job, Body: sealed}, err
}

// body returns the job's body with the module and input blobs not yet filled in.
func (r Request) body() record.Body {
	b := record.Body{Name: r.Name, Args: r.Args, Env: r.Env, Labels: r.Labels, Seed: random(32), Record: r.Record ||
		r.Audit == record.AuditAny,
		Service: r.Service, Overflow: record.Span(r.Overflow), Pool: r.Pool}
	b.Nearby = r.Nearby
	if r.Overflow < 0 {
		b.Overflow = -1
	}
	if r.Pool {
		b.Env = map[string]string{"MESH_POOL": fmt.Sprint(max(r.Shards, 1))}
		maps.Copy(b.Env, r.Env)
	}
	return b
}

// sealSecrets encrypts the request's secrets for the single node that may read them.
func (c *Client) sealSecrets(body *record.Body, r Request) error {
	if len(r.Secrets) == 0 {
		return nil
	}
	if r.Audit == record.AuditAny {
		return errors.New("keepers cannot replay a task that has secrets; use audit self")
	}
	if r.Holder.ID() != r.Needs.Node {
		return errors.New("the job must be pinned to one node, and that node's key is required")
	}
	plain, err := record.Encode(r.Secrets)
	if err == nil {
		body.Secrets, err = c.sealer.Seal(plain, wire.SealSecrets+c.ID().String(), r.Holder)
	}
	return err
}

// terms returns the job's terms with defaults applied, without its body and standbys.
func (c *Client) terms(r Request, delegate record.NodeID) record.Job {
	if r.Pool { // The gateway relays messages between a pool's tasks, so their nodes should be near the gateway.
		r.Needs.Near = delegate
	}
	if r.Pool && !r.isElastic() {
		r.Retries, r.Preemptions = 0, 0
	}
	// Needs.Near selects the auction's weight for distance, which an audit must know.
	if r.Nearby != nil && !r.isNearbyMild {
		r.Needs.Near, r.Needs.MaxRTT = delegate, 0
	}
	r.Needs.Features |= r.partsFeature()
	price, total := r.budget(c.Mesh().Value.Params)
	return record.Job{
		Shards: max(r.Shards, 1), Tier: cmp.Or(r.Tier, record.Bronze), MaxPrice: price, MaxTotal: total, Needs: r.Needs,
		Limits: record.Limits{Memory: cmp.Or(r.Limits.Memory, 1<<30), Wall: r.wall(),
			Output: cmp.Or(r.Limits.Output, 1<<30), VRAM: r.Limits.VRAM, Fuel: r.Limits.Fuel},
		Retries: r.Retries, Preemptions: r.Preemptions, Retention: r.retention(),
		Expires: record.At(c.now().Add(r.startWindow())), Nonce: random(16), Delegate: delegate,
		Audit: r.Audit, Auditors: r.Auditors, NoRetention: r.NoRetention, Check: r.checkMode(),
	}
}

// budget returns the job's maximum price and maximum total. In a team both are zero, since everything there is free.
func (r Request) budget(p record.Params) (price, total record.Amount) {
	if p.Team {
		return 0, 0
	}
	price = cmp.Or(r.MaxPrice, record.Credit/2)
	devices := record.Amount(max(r.Shards, 1)) * record.Amount(r.Needs.DeviceCount())
	return price, cmp.Or(r.MaxTotal, min(price, p.Reserve)*devices)
}

func (r Request) isElastic() bool { return r.Pool && r.Elastic && r.Retries > 0 }

// wall returns a task's time limit in milliseconds.
func (r Request) wall() uint64 { return cmp.Or(r.Limits.Wall, 3_600_000) }

// startWindow returns for how long the job's tasks may start. By default it covers the whole time limit of a task that
// may move, which could otherwise not resume after its first hour.
func (r Request) startWindow() time.Duration {
	const firstStart, longest = time.Hour, 29 * 24 * time.Hour // A gateway accepts 30 days by its own clock.
	if r.Needs.Features&record.FeatureDurable != 0 {           // Its task starts again each time that it wakes.
		return cmp.Or(r.Expires, longest)
	}
	if r.Expires != 0 || r.Service || r.Retries+r.Preemptions == 0 {
		return cmp.Or(r.Expires, firstStart)
	}
	return firstStart + time.Duration(min(r.wall(), uint64(longest.Milliseconds())))*time.Millisecond
}

func random(n int) []byte {
	b := make([]byte, n)
	rand.Read(b)
	return b
}
