package wire

import (
	"idlemesh/ledger/record"
)

// This table lists every RPC. The last field of each gives the roles that may call it; all other callers are denied.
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
	Releases          = RPC[ReleasesRequest, NodeRelease]{"releases", Anyone}

	// RPCs between gateways. GossipStream takes over its stream.
	Gossip       = RPC[GossipPacket, Ack]{"gossip", Gateway}
	GossipStream = RPC[Ack, Ack]{"gossip-stream", Gateway}
	Adverts      = RPC[AdvertsRequest, AdvertBatch]{"adverts", Gateway}
	Proxy        = RPC[ProxyRequest, ProxyReply]{"proxy", Gateway}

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
	Invoke      = RPC[InvokeRequest, InvokeReply]{"invoke", Anyone} // open to the lease's parties and pool hub

	// RPCs with which the provider of rank 0 runs a pool's hub. The gateway admits only that provider.
	HostPool      = RPC[HostPoolRequest, Ack]{"host-pool", Gateway} // takes over its stream
	IntroduceRank = RPC[IntroduceRequest, Candidates]{"introduce-rank", Anyone}
	ForwardToRank = RPC[InvokeRequest, InvokeReply]{"forward-to-rank", Anyone}

	// RPCs with which providers download inputs from each other. The gateway admits only the provider of a running
	// lease, and a provider admits only the peers that a gateway has named with Share.
	Holders         = RPC[HoldersRequest, HoldersReply]{"holders", Anyone}
	IntroduceHolder = RPC[IntroduceHolderRequest, Candidates]{"introduce-holder", Anyone}
	Share           = RPC[ShareRequest, Candidates]{"share", Gateway}
	Chunks          = RPC[ChunksRequest, Ack]{"chunks", Anyone} // takes over its stream

	// RPCs that erase an ended job's data, on a gateway and on a provider.
	Erase  = RPC[JobQuery, EraseReply]{"erase", Owner}
	Forget = RPC[ForgetRequest, ForgetReply]{"forget", Gateway}

	// Auditor RPC, called by gateways.
	Audit = RPC[AuditRequest, AuditReply]{"audit", Gateway}

	// RPC between keepers for resolving disputes.
	Judge = RPC[JudgeRequest, JudgeReply]{"judge", Keeper}

	// Provider RPC with which the owner pauses, drains or resumes the node.
	Wish = RPC[WishRequest, Offer]{"wish", Operator}

	// Keeper RPCs. The log is public, so most are open to any caller.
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

	// RPCs that every node serves.
	Status    = RPC[StatusRequest, StatusReply]{"status", Anyone}
	Hello     = RPC[HelloRequest, HelloReply]{"hello", Anyone}
	MeshFile  = RPC[MeshRequest, MeshReply]{"mesh", Anyone}
	MeshFile2 = RPC[MeshRequest, MeshReply]{"mesh/2", Anyone} // The caller can read a mesh file with a feature level.
	Members   = RPC[MembersRequest, MembersReply]{"members", Anyone}
	Addresses = RPC[AddressesRequest, AddressesReply]{"addresses", Anyone}
	Paths     = RPC[PathsRequest, PathsReply]{"paths", Operator}
	Peers     = RPC[PeersRequest, Peer]{"peers", Operator}
)

// An Ack is an empty reply that indicates success.
type Ack struct{}

// A StatusRequest asks for a node's roles and status.
type StatusRequest struct{}

// A StatusReply holds a node's public status.
type StatusReply struct {
	ID      record.NodeID `cbor:"1,keyasint" json:"node"`
	Version string        `cbor:"2,keyasint" json:"version"`
	Roles   []string      `cbor:"3,keyasint" json:"roles"`
	Mesh    record.Ref    `cbor:"4,keyasint" json:"mesh"`
	Name    string        `cbor:"5,keyasint" json:"mesh_name"`
	Addr    string        `cbor:"6,keyasint" json:"addr"`
	Since   record.Millis `cbor:"7,keyasint" json:"since_ms"`
	Offer   *Offer        `cbor:"8,keyasint,omitempty" json:"offer,omitempty"`
	// Jobs is the number of unfinished jobs that the node supervises.
	Jobs    uint32 `cbor:"9,keyasint,omitempty" json:"jobs"`
	Entries uint64 `cbor:"10,keyasint,omitempty" json:"entries"`
	// Ledger is the current ledger time, if the node is a keeper.
	Ledger record.Millis `cbor:"11,keyasint,omitempty" json:"ledger_time_ms,omitempty"`
}

// An Offer describes what a provider currently sells.
type Offer struct {
	Device  record.Device   `cbor:"1,keyasint" json:"device"`
	Ask     record.Amount   `cbor:"2,keyasint" json:"ask_ucr"` // price per device-hour
	Region  string          `cbor:"3,keyasint,omitempty" json:"region,omitempty"`
	Tiers   []record.Tier   `cbor:"4,keyasint" json:"tiers"`
	Slots   uint32          `cbor:"5,keyasint" json:"slots"`
	Leases  uint32          `cbor:"6,keyasint" json:"leases"` // number of running leases
	Open    bool            `cbor:"7,keyasint" json:"open"`
	Windows []record.Window `cbor:"8,keyasint,omitempty" json:"windows,omitempty"`
	Done    uint64          `cbor:"9,keyasint" json:"done"` // leases ended since the node started
	Grade   []string        `cbor:"10,keyasint,omitempty" json:"missing_layers,omitempty"`
	State   string          `cbor:"11,keyasint,omitempty" json:"state,omitempty"` // such as free, draining or suspended
	Why     string          `cbor:"12,keyasint,omitempty" json:"why,omitempty"`   // why the device is not free
	// Measured is when the device's speed was last benchmarked, or zero if never.
	Measured record.Millis `cbor:"13,keyasint,omitempty" json:"measured_unix_ms,omitempty"`
}

// A WishRequest carries an owner's command to a provider (a policy.OwnerCommand): 0 sell, 1 drain, 2 pause.
type WishRequest struct {
	Wish uint8 `cbor:"1,keyasint"`
}

// A MeshRequest asks for the mesh file.
type MeshRequest struct{}

// A MeshReply holds the signed mesh file.
type MeshReply struct {
	File record.Signed[record.Mesh] `cbor:"1,keyasint"`
}
