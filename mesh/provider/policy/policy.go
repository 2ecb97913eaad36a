// Package policy parses policy.yaml and evaluates its rules: what a device's owner sells, when, at what price and to
// whom.
//
// The package is pure: time is an argument, and a Policy is safe for concurrent use. Time zones and daylight saving
// are resolved here, so adverts carry only concrete windows.
package policy

import (
	"errors"
	"fmt"
	"slices"
	"time"
	_ "time/tzdata" // embedded, so that windows are correct on machines without zone files

	"idlemesh/ledger/record"
	"idlemesh/mesh/market/workload"
)

// HandBack is the default deadline for returning the device to its owner.
const HandBack record.Millis = 5000

// A Policy is a parsed policy.yaml. The zero value sells every tier to every tenant at all times, with no minimum
// price.
type Policy struct {
	Floor record.Amount // minimum price per device-hour
	// DefaultFloor is set if the owner has named no floor. The floor then follows from the mesh; see InMesh.
	DefaultFloor bool

	Region   string          // self-declared region; may be empty
	Zone     *time.Location  // time zone of Windows; nil means UTC
	Windows  []Weekly        // when the device is for sale; empty means always
	Tiers    []record.Tier   // tiers for sale; empty means all
	Tenants  []record.NodeID // allowed tenants; empty means all
	Slots    uint32          // concurrent tasks; zero lets the node decide
	HandBack record.Millis   // deadline for returning the device to its owner; zero means 5 s
	// MinWindow is the shortest sale window. A window with less time remaining is not offered.
	MinWindow record.Millis
	Presence  ReclaimPolicy // Presence sets the conditions under which the device is returned to its owner.
	Price     Price         // dynamic pricing above the floor

	Reservations Reservations // terms on which tenants can reserve the device
	// Workloads says which modules and kinds of job the node runs for others. It applies to all devices.
	Workloads workload.Rules
	// OwnKernels says whether the node runs the kernels that strangers bring. It applies to all devices.
	OwnKernels KernelRule
	// Limits bound the disk, the network, the CPU and its memory. They apply to the whole node.
	Limits Limits

	// Devices holds the complete policies of the devices that differ from the others, by name or UUID. See For.
	Devices map[string]Policy
}

// A Weekly is a window that recurs every week, in wall-clock time.
type Weekly struct {
	Days [7]bool // days on which the window starts, Sunday first
	From int     // minute of the day, 0 to 1439
	// Until is the minute of the day at which the window ends, 1 to 1440. If Until <= From, the window ends on the
	// next day.
	Until int
}

// ErrRefused is wrapped by every error that Admit returns.
var ErrRefused = errors.New("refused by the owner's policy")

// Admit returns nil if the policy accepts the tenant's job at the given time, and otherwise an error with the reason.
func (p Policy) Admit(tenant record.NodeID, terms record.Job, now record.Millis) error {
	switch {
	case len(p.Tenants) > 0 && !slices.Contains(p.Tenants, tenant):
		return fmt.Errorf("%w: tenant %s is not on the list of allowed tenants", ErrRefused, tenant.Short())
	case !slices.Contains(p.Sells(), terms.Tier):
		return fmt.Errorf("%w: tier %s is not offered", ErrRefused, terms.Tier)
	case !p.OpenAt(now):
		return fmt.Errorf("%w: the node is outside its hours", ErrRefused)
	}
	return nil
}

// Sells returns the tiers that the owner sells.
func (p Policy) Sells() []record.Tier {
	if len(p.Tiers) > 0 {
		return p.Tiers
	}
	return []record.Tier{record.Bronze, record.Silver, record.Gold}
}
