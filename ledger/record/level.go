package record

import (
	"cmp"
	"errors"
	"fmt"
)

// A Level is a mesh's feature level, like the cluster version of etcd. It says which entries and rules the ledger
// accepts, so that a mesh can run mixed releases until its operator raises the level.
type Level uint16

// Feature levels. The numbers are stored in the log and must never change.
const (
	LevelBase     Level = iota + 1 // the rules of a mesh file that names no level
	LevelFailover                  // standby gateways, membership changes, and leases that a tenant can end
	LevelDevices                   // tasks with several GPUs, and receipts that waive posted vouchers
	LevelTrust                     // checked results, attestations, badges, rent and bans
	LevelCommerce                  // invitations, names, the exchange, and a limit on the fees that checks spend
	LevelKernels                   // gateways and keepers can recompute tasks that use version 6 of the kernel table
	LevelState                     // gateways and keepers can recompute tasks with device requests or kernel table 7
	LevelDelivery                  // pay follows the delivery of evidence, and is then final
	LevelTeam                      // a mesh can be a team, in which nothing costs anything
	LevelArrays                    // gateways and keepers can recompute tasks that use version 9 of the kernel table
	LevelGuard                     // gateways and keepers can recompute tasks that use version 10 of the kernel table
)

// LevelBilling is the level from which a settlement pays exactly the price of its receipt, rounded up, providers have a
// default floor, and credits from an invitation cannot be withdrawn.
const LevelBilling = LevelKernels

// LevelEvidence is the level from which a result is refunded if its provider does not supply the evidence for its
// check.
const LevelEvidence = LevelState

// LevelOwnKernels is the level from which gateways and keepers can recompute a task that brings its own kernels.
const LevelOwnKernels = LevelTeam

// LevelOperators is the level from which a team can have several operators, who can issue directives and end
// any job. From this level on, a team's job also cannot limit its preemptions.
const LevelOperators = LevelArrays

// LevelRestoration is the level from which a restored team keeps its founder as a member, and a team's gateway may take
// over the jobs of one that has left.
const LevelRestoration = LevelGuard

// OldestLevel is the lowest feature level at which this release runs a mesh. A keeper raises an older mesh to it, so
// only the ledger's rules know the lower levels, in order to replay a history.
const OldestLevel = LevelTeam

// IsRetired reports whether a mesh at this level must be raised to OldestLevel before this release can run it.
func (l Level) IsRetired() bool { return l < OldestLevel }

// HoldsDrawnPay reports whether a lease that is drawn for a check at this level has its pay held for DeliveryPeriod.
func (l Level) HoldsDrawnPay() bool { return l >= LevelDelivery }

// LatestLevel is the highest feature level that this release supports.
const LatestLevel = LevelGuard

// FeatureLevel returns m's level, which is LevelBase if m names none.
func (m Mesh) FeatureLevel() Level { return cmp.Or(m.Level, LevelBase) }

// CheckLevel returns ErrNewer if this release does not support m's level.
func (m Mesh) CheckLevel() error {
	if m.Level > LatestLevel {
		return fmt.Errorf("mesh file at feature level %d: %w", m.Level, ErrNewer)
	}
	return nil
}

// An Upgrade raises the mesh's feature level. Its author is an operator or a keeper, and it cannot be undone.
type Upgrade struct {
	Level Level `cbor:"1,keyasint"`
}

// ErrNewer is returned for a correctly signed record that has a field or a feature level unknown to this release.
var ErrNewer = errors.New("written by a newer release; upgrade meshctl")

// Features is a bit set of a provider's capabilities. Work that requires a feature goes only to providers that
// advertise it.
type Features uint64

// Provider features. The bits are sent between nodes and must never change.
const (
	FeatureStandbys       Features = 1 << iota // lets a standby gateway take over a running lease
	FeatureSnapshots                           // resumes tasks from the current snapshot format
	FeatureSharing                             // serves the inputs of its leases to other providers
	FeatureErasure                             // erases the data of a job without retention
	FeatureDevices                             // gives a task several devices, and host functions to address them
	FeatureExact                               // all its devices have reproduced the exact kernels' golden vectors
	FeatureTraces                              // traces its runs, and recomputes tasks for a gateway
	FeatureRent                                // accepts leases with rent, and reports how long their tasks wait
	FeatureChallenges                          // answers challenges of its speed and memory
	FeaturePackedKV                            // has the kernels for a KV cache in 16 and 8 bits
	FeatureKernels6                            // has version 6 of the kernel table
	FeatureClasses                             // bids with its speed for a job's class of kernels
	FeatureParts                               // signs and traces responses, and lists snapshots, for checks of parts
	FeatureDeviceRequests                      // omits scratch buffers from snapshots; streams outputs from the device
	FeatureKernels7                            // has version 7 of the kernel table
	FeatureEvidence                            // commits to its states, and traces the signatures of requests
	FeatureDigests                             // traces a pool's messages as digests; a recomputation asks the gateway
	FeatureDurable                             // runs a module that exports serve, and gives its calls one order
	FeatureOwnKernels                          // has version 8 of the kernel table, and no compiler that failed a test
	FeatureOpenKernels                         // runs own kernels for all tenants; the market asks for it, and no job
	FeatureLargeOutputs                        // keeps the files that exceed a worker's memory on its disk
	FeatureWholeLogs                           // counts a module's log as output, and drops none of its lines or metrics
	FeatureArrayKernels                        // has version 9 of the kernel table, and float64 on all its devices
	FeatureKernels10                           // has version 10 of the kernel table; a job also needs FeatureArrayKernels
)

// AllFeatures holds the features that every provider of this release has.
const AllFeatures = FeatureStandbys | FeatureSnapshots | FeatureSharing | FeatureErasure | FeatureDevices |
	FeatureTraces | FeatureRent | FeaturePackedKV | FeatureKernels6 | FeatureClasses | FeatureParts |
	FeatureDeviceRequests | FeatureKernels7 | FeatureEvidence | FeatureDigests | FeatureDurable |
	FeatureLargeOutputs | FeatureWholeLogs | FeatureKernels10
