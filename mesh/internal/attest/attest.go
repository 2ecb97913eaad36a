// Package attest holds the rules by which gateways test providers' claims: the size and time limit of a device test,
// what round trips say about a region, and which claims count in the market. The functions are pure.
//
// A slow or missing answer never refutes a claim, because an honest node may be busy. Refutation takes a wrong answer,
// the node's own admission, its refusal to correct a claim, or a round trip too short for the claimed region.
package attest

import (
	"time"

	"idlemesh/gpu/device/challenge"
	"idlemesh/ledger/record"
	"idlemesh/mesh/badge"
	"idlemesh/mesh/market"
)

const (
	// BaseMemory is the device memory that needs no test.
	BaseMemory = 1 << 30
	// reservedMemory and an eighth of the tested memory are credited without a test, because the driver, the worker's
	// context and the display use part of every GPU.
	reservedMemory = 512 << 20
	// allowance is added to every time limit, for scheduling, hashing and lost packets.
	allowance = 250 * time.Millisecond
	// minScanRate is the lowest rate, in bytes per second, at which a device must read its memory. It keeps a node from
	// gaining time by claiming to be slow.
	minScanRate = 1e9
)

// timeFor returns how long some work takes at a speed in thousandths of a reference rate per second.
func timeFor(work, reference uint64, speed uint32) time.Duration {
	rate := max(record.MulDiv(reference, uint64(speed), 1000), 1)
	return time.Duration(min(record.MulDiv(work, uint64(time.Second), rate), uint64(time.Hour)))
}

// SpeedTest returns a challenge that takes a second at the claimed speed. The lowest speed, which every device may
// claim, gets the smallest challenge.
func SpeedTest(speed uint32, p record.Params) challenge.Spec {
	rows := min(record.MulDiv(p.FLOPS, uint64(speed), 1000*challenge.RowFLOP), challenge.MaxRows)
	if speed <= 1 {
		rows = 0
	}
	return challenge.Spec{Rows: uint32(max(rows/challenge.RowStep, 1) * challenge.RowStep)}
}

// ComputeLimit returns the time within which a speed test supports the claim: twice that at the claimed speed.
func ComputeLimit(s challenge.Spec, speed uint32, p record.Params) time.Duration {
	if speed <= 1 {
		return time.Minute
	}
	return 2*timeFor(uint64(s.Rows)*challenge.RowFLOP, p.FLOPS, speed) + allowance
}

// ShownSpeed returns the speed of a device that took the given time for a speed test. It is at least 1.
func ShownSpeed(s challenge.Spec, took time.Duration, p record.Params) uint32 {
	flops := record.MulDiv(uint64(s.Rows)*challenge.RowFLOP, uint64(time.Second), uint64(max(took, time.Millisecond)))
	return uint32(min(max(record.MulDiv(flops, 1000, p.FLOPS), 1), 1<<31))
}

// MemoryTest returns the smallest challenge that supports a claim of the given number of bytes, if there is one.
func MemoryTest(bytes uint64) challenge.Spec {
	const step = challenge.RowStep * challenge.RowBytes / 8 * 9
	steps := min((bytes-min(bytes, reservedMemory))/step+1, challenge.MaxRows/challenge.RowStep)
	return challenge.Spec{Rows: uint32(steps * challenge.RowStep), Keep: true}
}

// ShownMemory returns the largest claim that a passed memory test supports.
func ShownMemory(s challenge.Spec) uint64 {
	return uint64(s.Rows)*challenge.RowBytes/8*9 + reservedMemory
}

// ScanLimit returns the time within which a device must read the rows that it keeps: three times that at the claimed
// speed. Recomputing them takes 13 times as long on the default reference GPU.
func ScanLimit(s challenge.Spec, speed uint32, p record.Params) time.Duration {
	bytes := uint64(s.Rows) * challenge.RowBytes
	return min(3*timeFor(bytes, p.Bandwidth, speed), timeFor(bytes, minScanRate, 1000)) + allowance
}

// FillTimeout returns how long a gateway waits for the rows of a memory test. That step proves nothing by its time.
func FillTimeout(s challenge.Spec, speed uint32, p record.Params) time.Duration {
	return min(10*timeFor(uint64(s.Rows)*challenge.RowFLOP, p.FLOPS, speed)+time.Minute, 30*time.Minute)
}

// A Subject is a device that a provider advertises.
type Subject struct {
	Node   record.NodeID
	Index  int
	Advert record.Advert
	// Answers is true if the provider's release answers challenges.
	Answers bool
	// Locating is true while the gateway may still find round trips that support the region.
	Locating bool
}

// Weigh returns the evidence about a device, without its badge. Refutations always count. Untested claims count unless
// the mesh tests claims, and those of a simulated device count even then.
func Weigh(b *badge.Book, s Subject, now record.Millis, p record.BadgeParams) market.Evidence {
	e, d := market.Evidence{ProvenMemory: BaseMemory}, s.Advert.Device
	doubt := func(t badge.Test, refutes, supports, pending bool) market.Doubt {
		switch {
		case t.Valid(now) && t.Status == record.Refuted && refutes:
			return market.Disproved
		case t.Valid(now) && t.Status == record.Consistent && supports, !p.TestClaims, d.Simulated:
			return 0
		case pending:
			return market.Pending
		}
		return market.Unproven
	}
	speed, memory := b.Test(s.Node, s.Index, record.ClaimSpeed), b.Test(s.Node, s.Index, record.ClaimMemory)
	e.Speed = doubt(speed, uint64(d.Speed) > speed.Shown, uint64(d.Speed) <= speed.Claimed+speed.Claimed/4, s.Answers)
	if memory.Valid(now) && memory.Status == record.Consistent {
		e.ProvenMemory = max(memory.Shown, BaseMemory)
	}
	if d.VRAM > e.ProvenMemory {
		e.Memory = doubt(memory, d.VRAM > memory.Shown, false, s.Answers)
	}
	region := b.Test(s.Node, 0, record.ClaimRegion)
	if s.Advert.Region != "" {
		same := region.Region == s.Advert.Region
		e.Region = doubt(region, same, same, s.Locating)
	}
	if unique := b.Test(s.Node, s.Index, record.ClaimUnique); unique.UUID != (record.Ref{}) {
		e.Duplicate = b.Seller(unique.UUID) != s.Node
	}
	return e
}
