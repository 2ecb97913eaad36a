package wire

import (
	"idlemesh/gpu/device/challenge"
	"idlemesh/ledger/record"
)

// This file lists every RPC. The last field of each gives the roles that may call it; all other callers are denied.
// The file testdata/rpcs.golden pins those roles, and cli/internal/accesstest checks them on real nodes.
// An Outsider may call what it takes to join a team, and RPCs whose handlers admit only the peers that they know.
var (
	// Gateway RPCs for tenants and providers.
	Submit    = RPC[JobRequest, Admitted]{"submit", Anyone} // the job's signature identifies the tenant
	Watch     = RPC[WatchRequest, JobEvent]{"watch", Owner | Gateway}
	Jobs      = RPC[JobsRequest, JobInfo]{"jobs", Anyone} // callers see only their own jobs
	Tasks     = RPC[JobQuery, TaskInfo]{"tasks", Owner | Gateway}
	Cancel    = RPC[CancelRequest, Ack]{"cancel", Owner}
	Request   = RPC[ServiceRequest, ServiceReply]{"call", Owner}
	Quote     = RPC[QuoteRequest, QuoteReply]{"quote", Anyone}
	Offers    = RPC[QuoteRequest, NodeOffer]{"offers", Anyone}
	Advertise = RPC[AdvertRequest, Ack]{"advertise", Anyone} // the advert's signature identifies the provider
	Nodes     = RPC[NodesRequest, NodeInfo]{"nodes", Anyone}

	// Gateway RPCs for version gates.
	AdvertiseFeatures = RPC[FeatureAdvert, AdvertReply]{"advertise/2", Anyone}
	SharedFeatures    = RPC[Ack, record.Features]{"shared-features", Anyone} // of the gateway and all its providers
	Releases          = RPC[ReleasesRequest, NodeRelease]{"releases", Anyone}

	// RPCs between gateways. GossipStream takes over its stream.
	Gossip       = RPC[GossipPacket, Ack]{"gossip", Gateway}
	GossipStream = RPC[Ack, Ack]{"gossip-stream", Gateway}
	Adverts      = RPC[AdvertsRequest, AdvertBatch]{"adverts", Gateway}
	Proxy        = RPC[ProxyRequest, ProxyReply]{"proxy", Gateway}
	HandOver     = RPC[HandOverRequest, Ack]{"hand-over", Gateway} // the caller must supervise the job

	// Provider RPC with which an uplink passes a ProxyRequest on.
	Proxied = RPC[ProxyRequest, ProxyReply]{"proxied", Gateway}

	// Gateway RPCs for market information and reservations.
	Auctions  = RPC[AuctionsRequest, AuctionRecord]{"auctions", Anyone}
	Outlook   = RPC[QuoteRequest, TierOutlook]{"outlook", Anyone}
	Vacancies = RPC[VacancyRequest, Vacancy]{"vacancies", Anyone}
	Book      = RPC[record.Booking, Ack]{"book", Anyone} // the booking's signatures identify the parties

	// Provider RPCs that gateways call for the owner's own tasks and for reservations.
	Claim  = RPC[Solicitation, BidReply]{"claim", Gateway}
	Tender = RPC[TenderRequest, Vacancy]{"tender", Gateway}
	Attend = RPC[AttendRequest, Ack]{"attend", Gateway}

	// Provider RPCs that gateways call for auctions and leases.
	Solicit = RPC[Solicitation, BidReply]{"solicit", Gateway}
	Release = RPC[ReleaseRequest, Ack]{"release", Gateway}
	Start   = RPC[StartRequest, LeaseEvent]{"start", Gateway}
	Stop    = RPC[StopRequest, Ack]{"stop", Gateway}
	Serve   = RPC[TaskRequest, ServiceReply]{"serve", Gateway}
	Pay     = RPC[PayRequest, Ack]{"pay", Gateway} // each voucher's signature identifies the payer

	// Gateway RPCs that connect a tenant to the providers of its service. Relay takes over its stream.
	Routes    = RPC[RoutesRequest, RoutesReply]{"routes", Owner}
	Introduce = RPC[IntroduceRequest, Candidates]{"introduce", Owner}
	Relay     = RPC[RelayRequest, Relayed]{"relay", Owner}
	Forward   = RPC[InvokeRequest, InvokeReply]{"forward", Owner}

	// Provider RPCs for these paths. AcceptRelay takes over its stream.
	Punch       = RPC[PunchRequest, Candidates]{"punch", Gateway}
	AcceptRelay = RPC[Relayed, Ack]{"accept-relay", Gateway}
	Invoke      = RPC[InvokeRequest, InvokeReply]{"invoke", Anyone | Outsider} // open to the lease's parties and pool hub

	// RPCs with which the provider of rank 0 runs a pool's hub. The gateway admits only that provider.
	HostPool      = RPC[HostPoolRequest, Ack]{"host-pool", Gateway} // takes over its stream
	IntroduceRank = RPC[IntroduceRequest, Candidates]{"introduce-rank", Anyone}
	ForwardToRank = RPC[InvokeRequest, InvokeReply]{"forward-to-rank", Anyone}

	// RPCs with which providers download inputs from each other. The gateway admits only the provider of a running
	// lease, and a provider admits only the peers that a gateway has named with Share.
	Holders         = RPC[HoldersRequest, HoldersReply]{"holders", Anyone}
	IntroduceHolder = RPC[IntroduceHolderRequest, Candidates]{"introduce-holder", Anyone}
	Share           = RPC[ShareRequest, Candidates]{"share", Gateway}
	Chunks          = RPC[ChunksRequest, Ack]{"chunks", Anyone | Outsider} // takes over its stream

	// RPCs that erase an ended job's data, on a gateway and on a provider.
	Erase  = RPC[JobQuery, EraseReply]{"erase", Owner}
	Forget = RPC[ForgetRequest, ForgetReply]{"forget", Gateway}

	// Auditor RPC, called by gateways.
	Audit = RPC[AuditRequest, AuditReply]{"audit", Gateway}

	// RPC between keepers for resolving disputes.
	Judge = RPC[JudgeRequest, JudgeReply]{"judge", Keeper}

	// Provider RPC with which the owner pauses, drains or resumes the node.
	Wish = RPC[WishRequest, Offer]{"wish", Operator}

	// Keeper RPCs. The log is public, so most are open to any caller, or to any member of a team.
	Append  = RPC[AppendRequest, Appended]{"append", Anyone} // each entry's signature identifies its author
	Head    = RPC[HeadRequest, HeadReply]{"head", Anyone}
	Prove   = RPC[ProveRequest, ProveReply]{"prove", Anyone}
	Query   = RPC[QueryRequest, Row]{"query", Anyone}
	Follow  = RPC[FollowRequest, Leaf]{"follow", Anyone}
	Balance = RPC[BalanceRequest, BalanceReply]{"balance", Anyone}
	Quorum  = RPC[QuorumRequest, KeeperInfo]{"quorum", Anyone}
	Seat    = RPC[SeatRequest, Ack]{"seat", Anyone} // the request must be signed by a keeper

	Cosign = RPC[CosignRequest, Ack]{"cosign", Anyone} // the cosignature identifies the witness

	Consistency = RPC[ConsistencyRequest, ConsistencyReply]{"consistency", Anyone}
	Tile        = RPC[TileRequest, TileReply]{"tile", Anyone}
	Backup      = RPC[BackupRequest, HeadReply]{"backup", Operator} // writes to the keeper's own disk
	Archive     = RPC[ArchiveRequest, ArchiveReply]{"archive", Operator}

	// ApproveRewind returns a keeper's approval of a correction of ledger time, if its own clock agrees.
	ApproveRewind = RPC[record.Rewind, record.Signed[record.Approval]]{"approve-rewind", Keeper}

	// RPCs that every node serves.
	Status    = RPC[StatusRequest, StatusReply]{"status", Anyone}
	Health    = RPC[StatusRequest, HealthReply]{"health", Anyone}
	Hello     = RPC[HelloRequest, HelloReply]{"hello", Anyone | Outsider}
	MeshFile  = RPC[MeshRequest, MeshReply]{"mesh", Anyone | Outsider}
	MeshFile2 = RPC[MeshRequest, MeshReply]{"mesh/2", Anyone | Outsider} // the same as MeshFile
	Members   = RPC[MembersRequest, MembersReply]{"members", Anyone | Outsider}
	Addresses = RPC[AddressesRequest, AddressesReply]{"addresses", Anyone | Outsider}
	Paths     = RPC[PathsRequest, PathsReply]{"paths", Operator}
	Peers     = RPC[PeersRequest, Peer]{"peers", Operator}
)

// Gateways call these RPCs on providers that have record.FeatureChallenges.
var (
	BeginChallenge = RPC[ChallengeRequest, ChallengeReply]{"begin-challenge", Gateway}
	StepChallenge  = RPC[ChallengeStep, challenge.Answer]{"step-challenge", Gateway}
	LimitSpeed     = RPC[SpeedLimit, Ack]{"limit-speed", Gateway}
	Identify       = RPC[Ack, IdentifyReply]{"identify", Gateway}
)

// RPCs for checking results.
var (
	// Recompute has a provider run a settled task again, as a checker or to answer a probe about its own lease.
	Recompute = RPC[RecomputeRequest, Recomputed]{"recompute", Gateway}
	// PoolMessage gives a provider a message that the task of a Recompute call has received. See record.FeatureDigests.
	PoolMessage = RPC[MessageRequest, MessageReply]{"pool-message", Anyone}
	// Opening gives a keeper the kernel call of a finding that was appealed.
	Opening = RPC[JudgeRequest, OpeningReply]{"opening", Keeper}
	// Review asks another keeper for its verdict on an appeal.
	Review = RPC[JudgeRequest, JudgeReply]{"review", Keeper}
	// CheckJob has a gateway check a job's retained results at the tenant's expense.
	CheckJob = RPC[CheckRequest, CheckProgress]{"check-job", Owner}
	// UncheckedResults has a gateway count the results that it could not check.
	UncheckedResults = RPC[Ack, UncheckedReply]{"unchecked-results", Anyone}
)

// These RPCs give a tenant the results of a job that has not run to its end.
var (
	// Gateway RPCs. StopJob ends a job as Cancel does, but the job counts as a success; see Stopped.
	StopJob     = RPC[CancelRequest, Ack]{"stop-job", Owner}
	Checkpoints = RPC[JobQuery, Checkpoint]{"checkpoints", Owner}
	Metrics     = RPC[MetricsRequest, MetricsReply]{"metrics", Owner}

	// FinishJob cancels or stops a job once its tasks have saved their last steps.
	FinishJob = RPC[FinishRequest, Ack]{"finish-job", Owner}
	// FinishStep is the provider RPC behind FinishJob. The caller must repeat it until it calls Stop.
	FinishStep = RPC[LeaseQuery, FinishReply]{"finish-step", Gateway}

	// Provider RPC behind Metrics. The caller must be a party to the lease.
	LeaseMetrics = RPC[LeaseQuery, MetricsReply]{"lease-metrics", Gateway}
)

// These RPCs return the profile of a task whose job has ProfileLabel.
var (
	Profile = RPC[MetricsRequest, ProfileReply]{"profile", Owner}

	// Provider RPC behind Profile. The caller must be a party to the lease.
	LeaseProfile = RPC[LeaseQuery, ProfileReply]{"lease-profile", Gateway}
)

// FetchFromHub is the gateway's RPC that replaces an upload of public weights. The caller must have credits.
var FetchFromHub = RPC[HubRequest, HubProgress]{"fetch-from-hub", Anyone}

// These RPCs keep a job that will be refused from using bandwidth and storage.
var (
	// Gateway RPCs. They concern only the caller's own quota and uploads.
	Preflight = RPC[PreflightRequest, PreflightReply]{"preflight", Anyone}
	Abandon   = RPC[AbandonRequest, Ack]{"abandon", Anyone}
	// PreflightPool asks whether a pool, whose tasks must all start together, would be refused. It is separate from
	// Preflight because a job's terms do not show that it is a pool.
	PreflightPool = RPC[PreflightRequest, PreflightReply]{"preflight-pool", Anyone}
	// Checkable is a gateway's decision whether a job's results could be checked.
	Checkable = RPC[CheckableRequest, CheckableReply]{"checkable", Anyone}
	// CheckLimit has a gateway say up to which size it can have a job's tasks checked.
	CheckLimit = RPC[QuoteRequest, CheckLimitReply]{"check-limit", Anyone}

	// Provider RPC behind Preflight.
	TaskMemory = RPC[Ack, TaskMemoryReply]{"task-memory", Gateway}
)

// ReportDownloads is the gateway RPC with which a tenant says which of a job's output files it has.
var ReportDownloads = RPC[DownloadReport, Ack]{"report-downloads", Owner}

// ReportDeliveries is the gateway RPC with which a tenant says what its service has sent it.
var ReportDeliveries = RPC[DeliveryReport, Ack]{"report-deliveries", Owner}

// These RPCs serve nodes that sell several devices. Each but DeviceStatus has a predecessor without the extra fields.
var (
	// Gateway RPCs.
	AdvertiseDevices = RPC[FeatureAdvert, AdvertReply]{"advertise/3", Anyone} // may set FeatureAdvert.More
	NodeDevices      = RPC[NodesRequest, NodeInfo]{"nodes/2", Anyone}         // sets NodeInfo.More
	DeviceOffers     = RPC[QuoteRequest, NodeOffer]{"offers/2", Anyone}       // sets NodeOffer.Devices

	// Provider RPC with which the owner lists the node's devices.
	DeviceStatus = RPC[StatusRequest, Device]{"devices", Operator}
)

// RunningTasks is the provider RPC with which the owner sees the running tasks and the memory in use.
var RunningTasks = RPC[StatusRequest, ActivityReply]{"running-tasks", Operator}

// Duties is the RPC with which the owner sees what a node is doing apart from its running tasks.
var Duties = RPC[StatusRequest, DutiesReply]{"duties", Operator}

// SelfTest is the provider RPC with which the owner has the node test each GPU that has not been tested yet. It returns
// at once, and the owner repeats it until the test has ended.
var SelfTest = RPC[StatusRequest, SelfTestReply]{"self-test", Operator}

// WhyWaiting is the gateway RPC that says why a job's tasks have no provider now. It streams one reply.
var WhyWaiting = RPC[JobQuery, WaitReply]{"why-waiting", Owner | Gateway}

// Providers serve these RPCs about their owners' limits on disk, network and CPU.
var (
	// Fits fails with Denied if the limits would never allow a task. It is behind Preflight.
	Fits = RPC[FitRequest, Ack]{"fits", Gateway}
	// Resources reports the use of each limited resource.
	Resources = RPC[StatusRequest, ResourcesReply]{"resources", Operator}
)

// FreeCaches has a node delete the cached data that no running task needs.
var FreeCaches = RPC[Ack, FreedReply]{"free-caches", Operator}

// RPCs that read the ledger's current state from a keeper.
var (
	// Facts reads items of that state.
	Facts = RPC[FactsRequest, FactsReply]{"facts", Anyone}
	// Admission fails with Denied unless a key may trade in a mesh that admits only invited members.
	Admission = RPC[BalanceRequest, Ack]{"admission", Anyone}
	// Parties completes the prefix of an ID.
	Parties = RPC[PartiesRequest, PartiesReply]{"parties", Anyone}
)

// Gateways serve these RPCs for the models that members publish to the whole mesh.
var (
	Publish      = RPC[PublishRequest, Ack]{"publish", Anyone}     // the caller must have signed the publication
	Unpublish    = RPC[UnpublishRequest, Ack]{"unpublish", Anyone} // callers remove only their own
	Publications = RPC[Ack, Listing]{"publications", Anyone}
	// Benchmarks returns the benchmarks of a provider's devices, from which a server estimates a model's speed.
	Benchmarks = RPC[BenchmarksRequest, BenchmarksReply]{"benchmarks", Anyone}
)

// These RPCs find the providers that are near a tenant.
var (
	// Gateway RPCs. A gateway introduces only a tenant who has credits.
	RTTSamples    = RPC[SamplesRequest, SamplesReply]{"rtt-samples", Gateway}
	Nearest       = RPC[NearestRequest, NearestReply]{"nearest", Anyone}
	IntroducePing = RPC[IntroducePingRequest, PingRoute]{"introduce-ping", Anyone}

	// Provider RPCs. A provider answers the pings of gateways, and of tenants that a gateway has named with AllowPing.
	AllowPing = RPC[AllowPingRequest, Candidates]{"allow-ping", Gateway}
	Ping      = RPC[Echo, Echo]{"ping", Anyone | Outsider}
)

// Gateways serve these RPCs in a team.
var (
	// Queue lists the open jobs of all members that the gateway supervises.
	Queue = RPC[Ack, QueuePage]{"queue", Anyone}
	// EndJob cancels or stops any member's job. The caller must be an operator, and have signed a Cancel with a reason.
	EndJob = RPC[FinishRequest, Ack]{"end-job", Anyone}
)

// An Ack is an empty reply that indicates success.
type Ack struct{}

// These RPCs carry the calls of a durable service, through its gateway and to its provider.
var (
	CallInOrder  = RPC[OrderedCall, OrderedReply]{"call-in-order", Owner}
	ServeInOrder = RPC[OrderedCall, OrderedReply]{"serve-in-order", Anyone | Outsider} // open to the lease's parties

	// These RPCs let answered calls outlast their caller; see KeptCalls.
	BeginCalls = RPC[BeginRequest, BeginReply]{"begin-calls", Owner}
	KeepCalls  = RPC[KeptCalls, KeepReply]{"keep-calls", Owner}
	CopyCalls  = RPC[KeptCalls, Ack]{"copy-calls", Gateway}         // open to the job's gateways
	SaveCalls  = RPC[SaveRequest, SaveReply]{"save-calls", Gateway} // open to the lease's parties

	// These two RPCs carry a call's large request or reply by the same routes. Each upgrades its stream to raw bytes.
	RelayMessage    = RPC[MessageTransfer, TransferReply]{"relay-message", Owner}
	TransferMessage = RPC[MessageTransfer, TransferReply]{"transfer-message", Anyone | Outsider}
)

// A team's nodes keep copies of its ledger, from which an operator can restore it.
var (
	// CopyHead returns the tree head once the log is longer than the caller's copy, or after a short wait.
	CopyHead = RPC[CopyRequest, CopyReply]{"copy-head", Anyone}
	// Copies lists the nodes that have called CopyHead on a keeper since it started.
	Copies = RPC[CopiesRequest, LedgerCopy]{"copies", Anyone}
	// CopyHolders lists the same nodes with their addresses.
	CopyHolders = RPC[Ack, CopyHolder]{"copy-holders", Anyone}
	// DescribeCopy and ReadCopy work while the keepers are down. They are open to the team's operators.
	DescribeCopy = RPC[Ack, CopyDescription]{"describe-copy", Anyone | Outsider}
	ReadCopy     = RPC[Ack, Leaf]{"read-copy", Anyone | Outsider}
	// OfferMembers gives a membership chain to a node that would not ask for it. The chain must verify.
	OfferMembers = RPC[MembersReply, Ack]{"offer-members", Anyone | Outsider}
	// ExchangeForks gives a node the caller's evidence about the team's forks, and returns that node's.
	ExchangeForks = RPC[ForkEvidence, ForkEvidence]{"exchange-forks", Anyone | Outsider}
	// ReportSetAside has a keeper fetch the history of a losing fork from the caller, with ReadSetAside.
	ReportSetAside = RPC[SetAside, Ack]{"report-set-aside", Anyone}
	ReadSetAside   = RPC[SetAside, Leaf]{"read-set-aside", Keeper}
)
