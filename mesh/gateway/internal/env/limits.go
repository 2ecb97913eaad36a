package env

import (
	"time"

	"idlemesh/ledger/record"
	"idlemesh/mesh/internal/joblimits"
	"idlemesh/mesh/wire"
)

// These durations are in milliseconds, like the ledger's times.
const (
	Day = 24 * 3_600_000
	// MaxClockSkew is the tolerated difference between the ledger's clock and this node's.
	MaxClockSkew = 30_000
	// BalanceCacheTTL is how long the gateway remembers an account's credits.
	BalanceCacheTTL = 60_000
)

const (
	// ProviderTimeout is how long a provider may be silent before it counts as lost.
	ProviderTimeout = 10 * time.Second
	// ReconnectWait is how long a restarted gateway waits for a provider to reconnect with its next advert. The
	// gateway cannot open the connection itself, because the provider may be behind NAT.
	ReconnectWait = 16 * time.Second
	// TransferAllowance is the time allowed beyond a run's limit for fetching inputs and uploading outputs.
	TransferAllowance = time.Hour
	// ProbeTimeout is the time that a provider has to answer a request that takes no work.
	ProbeTimeout = 3 * time.Second
	// BalanceTimeout limits a balance check, which may have to try several keepers.
	BalanceTimeout = 4 * time.Second
)

const (
	// MaxLabel limits the bytes in a name, a label's key or a label's value.
	MaxLabel = joblimits.MaxLabel
	// MaxTenants limits the entries of a table that any tenant can add to.
	MaxTenants = 1 << 16
)

// OverrunAllowance returns how long a lease may outlast its job's time limit. TransferAllowance covers the default
// limit on outputs, and a job that raises this limit gets the time to upload the rest.
func OverrunAllowance(terms record.Job) time.Duration {
	const defaultOutput = 1 << 30
	return TransferAllowance + wire.TransferTime(max(terms.Limits.Output, defaultOutput)-defaultOutput)
}
