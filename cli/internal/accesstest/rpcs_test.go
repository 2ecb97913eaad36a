package accesstest

import (
	"context"
	"errors"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/meshtest"
	"idlemesh/mesh/transport"
	"idlemesh/mesh/wire"
)

// rpcTable lists each RPC with the roles that may call it. A test in mesh/wire keeps it complete.
const rpcTable = "../../../mesh/wire/testdata/rpcs.golden"

// checkRPCs sends every RPC from every kind of caller to every kind of node. A node that serves the RPC must refuse
// exactly the callers that have none of its roles. Handlers may refuse more; other tests cover that.
func checkRPCs(t *testing.T, isTeam bool) {
	table := map[string][]string{}
	for line := range strings.Lines(string(orFatal(os.ReadFile(rpcTable))(t))) {
		fields := strings.Fields(line)
		table[fields[0]] = fields[1:]
	}
	synctest.Test(t, func(t *testing.T) {
		servers, callers, calls := authorizationMesh(t, isTeam)
		refusals := 0
		for _, name := range slices.Sorted(maps.Keys(table)) {
			i := slices.IndexFunc(calls, func(c rpcCall) bool { return c.name == name })
			if i < 0 {
				t.Errorf("%s has no request; add one to everyRPC", name)
				continue
			}
			served := false
			for server, id := range servers {
				for _, c := range callers {
					err := calls[i].send(t.Context(), c.endpoint, id)
					if wire.IsUnknownRPC(err) {
						break
					}
					served = true
					if wire.Is(err, wire.Invalid) && strings.HasPrefix(err.Error(), name+": decode") {
						t.Fatalf("the request in everyRPC is malformed: %v", err)
					}
					allowed := slices.Contains(table[name], c.role) || slices.Contains(table[name], "Anyone") && c.role != "Outsider"
					refused := wire.Is(err, wire.Denied) && (strings.HasPrefix(err.Error(), name+": permission denied for ") ||
						strings.HasSuffix(err.Error(), c.id.Short()+" is not one"))
					if refused == allowed || wire.IsUnreachable(err) {
						t.Errorf("%s from %s to the %s = %v, but its roles are %v", name, c.name, server, err, table[name])
					} else if refused {
						refusals++
					}
				}
			}
			if !served {
				t.Errorf("no node serves %s", name)
			}
		}
		t.Logf("%d RPCs, %d refusals", len(table), refusals)
	})
}

// An rpcCaller is a peer that has at most one role besides Anyone. An Outsider lacks even that.
type rpcCaller struct {
	name, role string
	id         record.NodeID
	endpoint   *transport.Endpoint
}

// authorizationMesh starts a mesh whose gateways, keepers and providers are separate nodes, and runs a job on it. It
// returns one node of each kind, a caller for each role, and requests about that job.
func authorizationMesh(t *testing.T, isTeam bool) (map[string]record.NodeID, []rpcCaller, []rpcCall) {
	layout := meshtest.Layout{Keepers: 3, Gateways: 2, Separate: true}
	if isTeam {
		layout.Params = func(p *record.Params) { *p = record.TeamParams() }
	}
	m := meshtest.NewLayout(t, layout)
	c := m.Client(m.Tenant)
	// The newMember function returns the key of a member of the team, or of an account with credits.
	newMember := func() identity.Key {
		key, invite := meshtest.NewKey(t), client.NewInvite(m.File.Ref(), nil)
		terms := record.Invitation{Uses: 1, Expires: record.At(time.Now().Add(time.Hour))}
		if !isTeam {
			terms.Credits = 10 * record.Credit
		}
		if err := errors.Join(c.Invite(t.Context(), invite, terms), m.Client(key).Redeem(t.Context(), invite)); err != nil {
			t.Fatal(err)
		}
		return key
	}
	newSeller := func() *meshtest.Node {
		n := &meshtest.Node{Key: newMember()}
		n.Config.Provider, n.Config.Workers.Device, n.Config.Policy.Floor = true, "cpu", 1
		m.Add(n)
		m.Sellers = append(m.Sellers, n)
		return n
	}
	time.Sleep(10 * time.Second)
	operator, tenant, stranger, provider := meshtest.NewKey(t), newMember(), newMember(), newSeller()
	time.Sleep(10 * time.Second)
	request, receipt := runJob(t, m.Client(tenant))
	servers := map[string]record.NodeID{}
	for name, n := range map[string]*meshtest.Node{"gateway": m.Gate, "keeper": m.Keepers[1], "provider": newSeller()} {
		n.Stop()
		n.Config.Operator, n.Config.Auditor, servers[name] = operator.ID(), n.Config.Keeper, n.Key.ID()
		n.Start()
	}
	time.Sleep(10 * time.Second)
	// These nodes stop, so that the test is the only user of their keys.
	gateway, keeper := m.Keepers[0], m.Keepers[2]
	for _, n := range []*meshtest.Node{gateway, keeper, provider} {
		n.Stop()
	}
	time.Sleep(5 * time.Second)
	caller := func(name, role string, key identity.Key) rpcCaller {
		return rpcCaller{name, role, key.ID(), m.Endpoint(key)}
	}
	callers := []rpcCaller{
		caller("another tenant", "", stranger),
		caller("the job's provider", "", provider.Key),
		caller("a keeper", "Keeper", keeper.Key),
		caller("a gateway", "Gateway", gateway.Key),
		caller("the operator", "Operator", operator),
		caller("the job's tenant", "Owner", tenant),
	}
	if isTeam {
		callers = append(callers, caller("a key without an invitation", "Outsider", meshtest.NewKey(t)))
	}
	return servers, callers, everyRPC(t, tenant, request.Job, receipt)
}

// runJob runs a job of one task to its end.
func runJob(t *testing.T, c *client.Client) (request client.Signed, receipt record.Signed[record.Receipt]) {
	module := meshtest.Guest{Steps: 1, Spin: 1000}.Wasm()
	terms := client.Request{Module: module, MaxPrice: meshtest.Price, MaxTotal: record.Credit}
	request = orFatal(c.Prepare(t.Context(), terms))(t)
	for e, err := range c.Watch(t.Context(), orFatal(c.Send(t.Context(), request))(t).Job, false) {
		if err != nil {
			t.Fatal(err)
		}
		if e.Kind == wire.Settled {
			receipt = *e.Receipt
		}
	}
	if receipt.Value.Job != request.Job.Ref() {
		t.Fatal("the job has not run")
	}
	return request, receipt
}

// An rpcCall sends one request, and returns the error of the first reply.
type rpcCall struct {
	name string
	send func(ctx context.Context, from *transport.Endpoint, to record.NodeID) error
}

func rpcCallOf[Q, R any](v wire.RPC[Q, R], q Q) rpcCall {
	name := reflect.ValueOf(v).FieldByName("name").String()
	return rpcCall{name, func(ctx context.Context, from *transport.Endpoint, to record.NodeID) error {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // A refusal is immediate, but a handler may wait.
		defer cancel()
		// Unlike Call, Upgrade never reuses a stream that a handler took over.
		_, s, err := wire.Upgrade(ctx, from, to, v, q)
		if err == nil {
			s.Close()
		}
		return err
	}}
}

func signed[T record.Record](t *testing.T, key identity.Key, v T) record.Signed[T] {
	return orFatal(record.Sign(key, v))(t)
}

// everyRPC returns a call for each RPC. A node decodes a request before it authorizes it, so all signed records are
// present. Requests that have an owner name the given job.
func everyRPC(
	t *testing.T, key identity.Key, job record.Signed[record.Job], receipt record.Signed[record.Receipt],
) []rpcCall {
	ref, lease := job.Ref(), signed(t, key, record.Lease{Bid: signed(t, key, record.Bid{})})
	advert, reservation := signed(t, key, record.Advert{}), signed(t, key, record.Reservation{})
	return []rpcCall{
		rpcCallOf(wire.Abandon, wire.AbandonRequest{}),
		rpcCallOf(wire.FetchFromHub, wire.HubRequest{}),
		rpcCallOf(wire.AcceptRelay, wire.Relayed{}),
		rpcCallOf(wire.ApproveRewind, record.Rewind{}),
		rpcCallOf(wire.Archive, wire.ArchiveRequest{}),
		rpcCallOf(wire.Health, wire.StatusRequest{}),
		rpcCallOf(wire.Addresses, wire.AddressesRequest{}),
		rpcCallOf(wire.CopyHead, wire.CopyRequest{}),
		rpcCallOf(wire.Copies, wire.CopiesRequest{}),
		rpcCallOf(wire.CopyHolders, wire.Ack{}),
		rpcCallOf(wire.DescribeCopy, wire.Ack{}),
		rpcCallOf(wire.ReadCopy, wire.Ack{}),
		rpcCallOf(wire.ExchangeForks, wire.ForkEvidence{}),
		rpcCallOf(wire.ReportSetAside, wire.SetAside{}),
		rpcCallOf(wire.ReadSetAside, wire.SetAside{}),
		rpcCallOf(wire.OfferMembers, wire.MembersReply{}),
		rpcCallOf(wire.Admission, wire.BalanceRequest{}),
		rpcCallOf(wire.Advertise, wire.AdvertRequest{Advert: advert}),
		rpcCallOf(wire.AdvertiseDevices, wire.FeatureAdvert{Advert: advert}),
		rpcCallOf(wire.AdvertiseFeatures, wire.FeatureAdvert{Advert: advert}),
		rpcCallOf(wire.Adverts, wire.AdvertsRequest{}),
		rpcCallOf(wire.AllowPing, wire.AllowPingRequest{}),
		rpcCallOf(wire.Append, wire.AppendRequest{}),
		rpcCallOf(wire.Attend, wire.AttendRequest{}),
		rpcCallOf(wire.Auctions, wire.AuctionsRequest{}),
		rpcCallOf(wire.Audit, wire.AuditRequest{Job: job, Receipt: receipt}),
		rpcCallOf(wire.Backup, wire.BackupRequest{}),
		rpcCallOf(wire.Balance, wire.BalanceRequest{}),
		rpcCallOf(wire.BeginChallenge, wire.ChallengeRequest{}),
		rpcCallOf(wire.Benchmarks, wire.BenchmarksRequest{}),
		rpcCallOf(wire.Book, record.Booking{Node: reservation, Tenant: reservation}),
		rpcCallOf(wire.Cancel, wire.CancelRequest{Cancel: signed(t, key, record.Cancel{Job: ref})}),
		rpcCallOf(wire.Checkpoints, wire.JobQuery{Job: ref}),
		rpcCallOf(wire.Chunks, wire.ChunksRequest{}),
		rpcCallOf(wire.Claim, wire.Solicitation{Job: job}),
		rpcCallOf(wire.Consistency, wire.ConsistencyRequest{}),
		rpcCallOf(wire.Cosign, wire.CosignRequest{}),
		rpcCallOf(wire.DeviceOffers, wire.QuoteRequest{}),
		rpcCallOf(wire.RunningTasks, wire.StatusRequest{}),
		rpcCallOf(wire.Duties, wire.StatusRequest{}),
		rpcCallOf(wire.Queue, wire.Ack{}),
		rpcCallOf(wire.WhyWaiting, wire.JobQuery{Job: ref}),
		rpcCallOf(wire.Resources, wire.StatusRequest{}),
		rpcCallOf(wire.Fits, wire.FitRequest{}),
		rpcCallOf(wire.FreeCaches, wire.Ack{}),
		rpcCallOf(wire.DeviceStatus, wire.StatusRequest{}),
		rpcCallOf(wire.CheckJob, wire.CheckRequest{Order: signed(t, key, record.CheckOrder{Job: ref})}),
		rpcCallOf(wire.Erase, wire.JobQuery{Job: ref}),
		rpcCallOf(wire.Facts, wire.FactsRequest{}),
		rpcCallOf(wire.EndJob, wire.FinishRequest{Cancel: signed(t, key, record.Cancel{Job: ref})}),
		rpcCallOf(wire.FinishJob, wire.FinishRequest{Cancel: signed(t, key, record.Cancel{Job: ref})}),
		rpcCallOf(wire.FinishStep, wire.LeaseQuery{}),
		rpcCallOf(wire.Follow, wire.FollowRequest{}),
		rpcCallOf(wire.Forget, wire.ForgetRequest{}),
		rpcCallOf(wire.Forward, wire.InvokeRequest{Job: ref}),
		rpcCallOf(wire.ForwardToRank, wire.InvokeRequest{Job: ref}),
		rpcCallOf(wire.Gossip, wire.GossipPacket{}),
		rpcCallOf(wire.GossipStream, wire.Ack{}),
		rpcCallOf(wire.HandOver, wire.HandOverRequest{}),
		rpcCallOf(wire.Head, wire.HeadRequest{}),
		rpcCallOf(wire.Hello, wire.HelloRequest{}),
		rpcCallOf(wire.Holders, wire.HoldersRequest{}),
		rpcCallOf(wire.HostPool, wire.HostPoolRequest{}),
		rpcCallOf(wire.Identify, wire.Ack{}),
		rpcCallOf(wire.Introduce, wire.IntroduceRequest{Job: ref}),
		rpcCallOf(wire.IntroduceHolder, wire.IntroduceHolderRequest{}),
		rpcCallOf(wire.IntroducePing, wire.IntroducePingRequest{}),
		rpcCallOf(wire.IntroduceRank, wire.IntroduceRequest{Job: ref}),
		rpcCallOf(wire.Invoke, wire.InvokeRequest{Job: ref}),
		rpcCallOf(wire.Jobs, wire.JobsRequest{}),
		rpcCallOf(wire.Judge, wire.JudgeRequest{}),
		rpcCallOf(wire.LeaseMetrics, wire.LeaseQuery{}),
		rpcCallOf(wire.LimitSpeed, wire.SpeedLimit{}),
		rpcCallOf(wire.Members, wire.MembersRequest{}),
		rpcCallOf(wire.MeshFile, wire.MeshRequest{}),
		rpcCallOf(wire.MeshFile2, wire.MeshRequest{}),
		rpcCallOf(wire.LeaseProfile, wire.LeaseQuery{}),
		rpcCallOf(wire.Profile, wire.MetricsRequest{Job: ref}),
		rpcCallOf(wire.Metrics, wire.MetricsRequest{Job: ref}),
		rpcCallOf(wire.Nearest, wire.NearestRequest{}),
		rpcCallOf(wire.NodeDevices, wire.NodesRequest{}),
		rpcCallOf(wire.Nodes, wire.NodesRequest{}),
		rpcCallOf(wire.Offers, wire.QuoteRequest{}),
		rpcCallOf(wire.Opening, wire.JudgeRequest{}),
		rpcCallOf(wire.PoolMessage, wire.MessageRequest{}),
		rpcCallOf(wire.Outlook, wire.QuoteRequest{}),
		rpcCallOf(wire.Parties, wire.PartiesRequest{}),
		rpcCallOf(wire.Paths, wire.PathsRequest{}),
		rpcCallOf(wire.Pay, wire.PayRequest{}),
		rpcCallOf(wire.Peers, wire.PeersRequest{}),
		rpcCallOf(wire.Ping, wire.Echo{}),
		rpcCallOf(wire.Checkable, wire.CheckableRequest{}),
		rpcCallOf(wire.Preflight, wire.PreflightRequest{}),
		rpcCallOf(wire.PreflightPool, wire.PreflightRequest{}),
		rpcCallOf(wire.Prove, wire.ProveRequest{}),
		rpcCallOf(wire.Proxied, wire.ProxyRequest{}),
		rpcCallOf(wire.Proxy, wire.ProxyRequest{}),
		rpcCallOf(wire.Publications, wire.Ack{}),
		rpcCallOf(wire.Publish, wire.PublishRequest{Model: signed(t, key, wire.Publication{})}),
		rpcCallOf(wire.Punch, wire.PunchRequest{}),
		rpcCallOf(wire.Query, wire.QueryRequest{}),
		rpcCallOf(wire.Quorum, wire.QuorumRequest{}),
		rpcCallOf(wire.Quote, wire.QuoteRequest{}),
		rpcCallOf(wire.RTTSamples, wire.SamplesRequest{}),
		rpcCallOf(wire.Recompute, wire.RecomputeRequest{Job: job, Lease: lease}),
		rpcCallOf(wire.Relay, wire.RelayRequest{Job: ref}),
		rpcCallOf(wire.Release, wire.ReleaseRequest{}),
		rpcCallOf(wire.Releases, wire.ReleasesRequest{}),
		rpcCallOf(wire.SelfTest, wire.StatusRequest{}),
		rpcCallOf(wire.ReportDeliveries, wire.DeliveryReport{Job: ref}),
		rpcCallOf(wire.ReportDownloads, wire.DownloadReport{Job: ref}),
		rpcCallOf(wire.UncheckedResults, wire.Ack{}),
		rpcCallOf(wire.CheckLimit, wire.QuoteRequest{}),
		rpcCallOf(wire.Request, wire.ServiceRequest{Job: ref}),
		rpcCallOf(wire.CallInOrder, wire.OrderedCall{Job: ref}),
		rpcCallOf(wire.Review, wire.JudgeRequest{}),
		rpcCallOf(wire.Routes, wire.RoutesRequest{Job: ref}),
		rpcCallOf(wire.Seat, wire.SeatRequest{Seating: signed(t, key, wire.MembershipChange{})}),
		rpcCallOf(wire.Serve, wire.TaskRequest{}),
		rpcCallOf(wire.ServeInOrder, wire.OrderedCall{}),
		rpcCallOf(wire.BeginCalls, wire.BeginRequest{Job: ref}),
		rpcCallOf(wire.KeepCalls, wire.KeptCalls{Job: ref}),
		rpcCallOf(wire.CopyCalls, wire.KeptCalls{Job: ref}),
		rpcCallOf(wire.SaveCalls, wire.SaveRequest{}),
		rpcCallOf(wire.RelayMessage, wire.MessageTransfer{Job: ref}),
		rpcCallOf(wire.TransferMessage, wire.MessageTransfer{}),
		rpcCallOf(wire.SharedFeatures, wire.Ack{}),
		rpcCallOf(wire.Share, wire.ShareRequest{}),
		rpcCallOf(wire.Solicit, wire.Solicitation{Job: job}),
		rpcCallOf(wire.Start, wire.StartRequest{Lease: lease}),
		rpcCallOf(wire.Status, wire.StatusRequest{}),
		rpcCallOf(wire.StepChallenge, wire.ChallengeStep{}),
		rpcCallOf(wire.Stop, wire.StopRequest{}),
		rpcCallOf(wire.StopJob, wire.CancelRequest{Cancel: signed(t, key, record.Cancel{Job: ref})}),
		rpcCallOf(wire.Submit, wire.JobRequest{Job: job}),
		rpcCallOf(wire.TaskMemory, wire.Ack{}),
		rpcCallOf(wire.Tasks, wire.JobQuery{Job: ref}),
		rpcCallOf(wire.Tender, wire.TenderRequest{}),
		rpcCallOf(wire.Tile, wire.TileRequest{}),
		rpcCallOf(wire.Unpublish, wire.UnpublishRequest{}),
		rpcCallOf(wire.Vacancies, wire.VacancyRequest{}),
		rpcCallOf(wire.Watch, wire.WatchRequest{Job: ref}),
		rpcCallOf(wire.Wish, wire.WishRequest{}),
	}
}
