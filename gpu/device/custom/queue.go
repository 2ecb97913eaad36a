package custom

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"idlemesh/gpu/device/internal/custom/ir"
	"idlemesh/gpu/device/internal/custom/operand"
	"idlemesh/gpu/kernel"
)

const (
	// maxListCost bounds a list of several calls, so that other sessions get the device between two lists.
	maxListCost = kernel.MaxFLOP / 16
	// maxListLen leaves room for the two commands that follow the list for each of its kernels.
	maxListLen = kernel.MaxCommands / 2
)

// A Queue runs Maps and other commands in their order, in few lists. It waits for the device once for each list, and
// then charges the fuel that the items have used. Once it has seen a fault, it skips all Maps.
//
// Its commands depend on nothing but its calls and what the items compute, so a check repeats them. They are part of
// version 9 of the kernel table. A Queue is not safe for concurrent use.
type Queue struct {
	scratch
	checker kernel.Checker
	loaded  []*loadedKernel

	cmds      []kernel.Command
	most      kernel.Cost      // an upper bound of what cmds cost
	arguments []kernel.Command // is reused for each plan
	fault     *Fault
	maps      int
}

// A loadedKernel is a kernel on the device. Its buffer holds its report, and then its code.
type loadedKernel struct {
	*Kernel
	buffer   kernel.Buffer
	launches []launched // in Queue.cmds
	estimate uint32
	mostFuel uint32 // that an item has used
}

// A launched describes a queued Launch, so that its report can be checked, explained and charged.
type launched struct {
	index        int // of the Map
	first, count uint32
	limit        uint32
	rowSize      uint32
	cost         kernel.Cost // without the fuel
	results      kernel.Operand
	resultWords  uint32
}

// NewQueue returns an empty queue. The caller must call Close.
func NewQueue(d Device) *Queue { return &Queue{scratch: scratch{device: d}} }

// Add queues a command of a built-in kernel.
func (q *Queue) Add(c *kernel.Command) error {
	if err := q.checkOwners(c); err != nil {
		return err
	}
	if err := q.makeRoom(1, q.checker.Cost(c)); err != nil {
		return err
	}
	q.cmds = append(q.cmds, *c)
	return nil
}

// checkOwners refuses a command that names a kernel's buffer, through which a guest could lower the reported fuel.
func (q *Queue) checkOwners(c *kernel.Command) error {
	for _, k := range q.loaded {
		if names(c, k.buffer) {
			return errForeign(k.buffer)
		}
	}
	return nil
}

func names(c *kernel.Command, b kernel.Buffer) bool {
	return c.Dst.Buffer == b || c.A.Buffer == b || c.B.Buffer == b || c.C.Buffer == b
}

func errForeign(b kernel.Buffer) error {
	return fmt.Errorf("%w: the module has no buffer %d", kernel.ErrCommand, b)
}

// makeRoom runs the list unless it can take some more commands, and counts their cost.
func (q *Queue) makeRoom(commands int, cost kernel.Cost) error {
	if sum := q.most.Add(cost); len(q.cmds)+commands > maxListLen || max(sum.FLOP, sum.Bytes) > maxListCost {
		if err := q.flush(); err != nil {
			return err
		}
	}
	q.most = q.most.Add(cost)
	return nil
}

// Map queues the items of m, and updates its Estimate. It waits for them if it has to find their limit of fuel. A fault
// is no error here, but one of Close.
func (q *Queue) Map(k *Kernel, m *kernel.Map) error {
	if err := cmp.Or(k.check(m, kernel.MaxLaunchCells), checkPages(m)); err != nil {
		q.Refuse(fmt.Errorf("%s%w", heading(k.code, Line{}), err))
		return nil
	}
	q.maps++
	if q.fault != nil || m.Items == 0 {
		return nil
	}
	if err := q.run(k, m); err != nil {
		return fmt.Errorf("%s%w", heading(k.code, Line{}), err)
	}
	return nil
}

// Refuse takes the place of a Map that cannot run, which then counts as having a fault.
func (q *Queue) Refuse(reason error) {
	q.fault = cmp.Or(q.fault, &Fault{Map: q.maps, text: reason.Error()})
	q.maps++
}

func (q *Queue) run(k *Kernel, m *kernel.Map) error {
	p, err := q.plan(k, m)
	if err != nil {
		return err
	}
	limit := uint64(m.Fuel)
	if limit == 0 && k.mostFuel > kernel.MaxItemFuel {
		return q.search(&p)
	}
	if limit == 0 {
		limit = max(k.mostFuel, 1)
	}
	for done := uint64(0); done < uint64(m.Items) && q.fault == nil; {
		count := p.fit(done, uint64(m.Items), limit)
		if err := q.launch(&p, done, count, limit); err != nil {
			return err
		}
		done += count
	}
	return nil
}

// load puts a kernel on the device, unless it is there.
func (q *Queue) load(k *Kernel) (*loadedKernel, error) {
	for _, l := range q.loaded {
		if l.Kernel == k {
			return l, nil
		}
	}
	b, err := q.alloc(kernel.LaunchReportSize + uint64(len(k.code)))
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(q.cmds, func(c kernel.Command) bool { return names(&c, b) }) {
		q.cmds = nil
		return nil, errForeign(b)
	}
	q.loaded = append(q.loaded, &loadedKernel{Kernel: k, buffer: b})
	return q.loaded[len(q.loaded)-1], q.device.Write(b, kernel.LaunchReportSize, k.code)
}

// MostFuel yields each kernel that has run, with the most fuel that one of its items has used.
func (q *Queue) MostFuel(yield func(*Kernel, uint32) bool) {
	for _, l := range q.loaded {
		if !yield(l.Kernel, l.mostFuel) {
			return
		}
	}
}

// launch queues count items from index on, with a limit of fuel.
func (q *Queue) launch(p *plan, index, count, limit uint64) error {
	c := p.launch
	c.M = uint32(count)
	c.Params[kernel.CustomFirstItem], c.Params[kernel.CustomFuel] = p.request.First+uint32(index), uint32(limit)
	l := launched{
		index: q.maps - 1, first: c.Params[kernel.CustomFirstItem], count: c.M, limit: uint32(limit),
		rowSize: p.request.RowSize, results: c.A, resultWords: uint32(2 * c.Cells()),
	}
	if c.N > 0 {
		c.Dst.Offset += index * uint64(l.rowSize)
		l.results, l.resultWords = c.Dst, uint32(min(count*uint64(c.N), 1<<31))
	}
	touched := min(p.unbilled, count*limit, kernel.MaxBytes/2)
	p.unbilled -= touched
	l.cost = kernel.Cost{FLOP: count * kernel.ItemFLOP(0, c.N), Bytes: count*p.rowTraffic() + touched}
	if err := q.makeRoom(len(p.commands)+1, l.cost.Add(kernel.Cost{FLOP: count * limit})); err != nil || q.fault != nil {
		return err
	}
	q.cmds = append(append(q.cmds, p.commands...), c)
	p.kernel.launches = append(p.kernel.launches, l)
	return nil
}

// flush runs all that is queued, and waits for it if that includes a Map.
func (q *Queue) flush() error {
	o, err := q.submit()
	q.note(o)
	return err
}

// An outcome is the report of one kernel's launches in a list, with the last of them that has run.
type outcome struct {
	ir.Report
	kernel *Kernel
	last   launched
}

func (q *Queue) note(o outcome) {
	if o.FirstFault != 0 {
		q.fault = o.kernel.explain(o.Report, o.last.limit, o.last.rowSize)
		q.fault.Map = o.last.index
	}
}

// HasFaulted reports whether an item of a list that has run had a fault.
func (q *Queue) HasFaulted() bool { return q.fault != nil }

// submit runs the list and pays for it. It returns the outcome with the earliest fault, or else that of the last
// kernel.
func (q *Queue) submit() (first outcome, err error) {
	if len(q.cmds) == 0 {
		return first, nil
	}
	_, err = q.device.Submit(q.cmds)
	q.cmds, q.most = q.cmds[:0], kernel.Cost{}
	var closing []kernel.Command
	for _, k := range q.loaded {
		launches := k.launches
		k.launches = k.launches[:0]
		if len(launches) == 0 || err != nil {
			continue
		}
		var o outcome
		o, closing, err = q.settle(k, launches, closing)
		if first.FirstFault == 0 || o.FirstFault != 0 && o.last.index < first.last.index {
			first = o
		}
	}
	if err == nil && len(closing) > 0 {
		_, err = q.device.Submit(closing)
	}
	return first, err
}

// settle reads the report of a kernel's launches. It appends the commands that clear the report and pay for them.
func (q *Queue) settle(k *loadedKernel, launches []launched, cmds []kernel.Command) (outcome, []kernel.Command, error) {
	encoded := make(operand.Report, kernel.LaunchReportSize)
	if err := q.device.Read(k.buffer, 0, encoded); err != nil {
		return outcome{}, cmds, err
	}
	if !isPossible(encoded, launches) {
		return outcome{}, cmds, errImpossibleReport
	}
	o := outcome{Report: encoded.Items(), kernel: k.Kernel}
	cost := kernel.Cost{FLOP: o.Fuel}
	for _, o.last = range launches[:encoded.Launches()] {
		cost = cost.Add(o.last.cost)
	}
	k.mostFuel = max(k.mostFuel, uint32(o.MostFuel))
	fill := kernel.Command{Op: kernel.Fill, Dst: kernel.Operand{Buffer: k.buffer}, M: 1, N: kernel.LaunchReportSize / 4}
	return o, append(cmds, fill, kernel.NewCharge(cost, o.last.results, o.last.resultWords, k.Tag)), nil
}

// isPossible reports whether some launches can have given a report. When a run is checked, the report comes from a
// provider's record and may be forged, to overcharge or to keep a search from ending.
func isPossible(encoded operand.Report, launches []launched) bool {
	report, ran := encoded.Items(), encoded.Launches()
	item, fault := report.Fault()
	if ran == 0 || ran > uint64(len(launches)) || ran < uint64(len(launches)) && fault == 0 {
		return false
	}
	var most, sum uint64
	for _, l := range launches[:ran] {
		most, sum = max(most, uint64(l.limit)), sum+uint64(l.count)*uint64(l.limit)
	}
	last := &launches[ran-1]
	return report.MostFuel <= most && report.Fuel <= sum && (report.FirstFault == 0 || item-last.first < last.count)
}

// CompareFuel returns the fuel in a provider's report, and the fuel that a recomputed report justifies. A fault that
// did not happen justifies none, because it makes a search repeat the launch.
func CompareFuel(claimed, recomputed []byte) (billed, justified uint64) {
	got, want := operand.Report(claimed).Items(), operand.Report(recomputed).Items()
	if got.FirstFault != 0 && want.FirstFault == 0 {
		return got.Fuel, 0
	}
	return got.Fuel, want.Fuel
}

// Close runs all that is queued, and frees the queue's buffers. If an item has faulted, the error is a *Fault. The rows
// and cells of its Map and of all later ones then hold the results of only some items.
func (q *Queue) Close() error {
	defer q.releaseFrom(0)
	if err := q.flush(); err != nil || q.fault == nil {
		return err
	}
	return q.fault
}

var errImpossibleReport = errors.New("the device has given an impossible report")

// Run runs the items of one Map, and waits for them.
func (k *Kernel) Run(d Device, m *kernel.Map) error {
	q := NewQueue(d)
	err := q.Map(k, m)
	return cmp.Or(err, q.Close())
}

// Run checks a kernel and runs it; see Kernel.Run.
func Run(d Device, code []byte, m *kernel.Map) error {
	k, err := Open(code)
	if err != nil {
		return err
	}
	return k.Run(d, m)
}
