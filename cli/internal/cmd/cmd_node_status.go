package cmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"idlemesh/cli/internal/localnode"
	"idlemesh/cli/internal/report/ledgerview"
	"idlemesh/cli/internal/report/pricing"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/identity"
	"idlemesh/mesh/market"
	"idlemesh/mesh/wire"
)

func sorted(s []string) []string {
	slices.Sort(s)
	return s
}

// A nodeView is the printed form of the local node, if it is running, and of the mesh's providers.
type nodeView struct {
	Running    bool              `json:"running"`
	PID        int               `json:"pid,omitempty"`
	Background bool              `json:"background,omitempty"`
	Node       *wire.StatusReply `json:"node,omitempty"`
	Nodes      []wire.NodeInfo   `json:"nodes"`
	// Paths describes the local node's network connections to the gateways. If no node is running, Paths describes
	// this command's own connection.
	Paths []wire.Path `json:"paths,omitempty"`
	// Devices lists the local node's devices.
	Devices []wire.Device `json:"devices,omitempty"`
	// Problems lists what is wrong with the local node now.
	Problems []wire.Problem `json:"problems,omitempty"`
	// Directive says that a team's operator has drained or retired the local node, and why.
	Directive string `json:"directive,omitempty"`
	// Resources is the local provider's use of the disk, the network and the CPU.
	Resources *wire.ResourcesReply `json:"resources,omitempty"`
	// Tasks lists the tasks that run on the local provider.
	Tasks []wire.RunningTask `json:"tasks,omitempty"`
	// Duties lists the local node's other work, such as deliveries, checks and benchmarks.
	Duties []wire.Duty `json:"duties,omitempty"`
	// Names holds the names of the listed nodes that have one.
	Names map[record.NodeID]string `json:"names,omitempty"`
	// Hours says in which time zone the policy's windows are, and when the next one opens.
	Hours string `json:"hours,omitempty"`
	// Draws comes from the ledger, so it is known even while the node is not running.
	ledgerview.Draws
	// DrawsUnknown is set if the ledger did not say in time what is undelivered.
	DrawsUnknown bool `json:"draws_unknown,omitempty"`

	reserve record.Amount
}

// nodeStatus prints the status without starting a node.
func (t commands) nodeStatus(c *cli.Context) error {
	dir, err := localnode.Home(c)
	if err != nil {
		return err
	}
	m, joined, err := localnode.JoinedMesh(dir)
	if err != nil {
		return err
	}
	base := localnode.NodeBase(dir)
	if !joined {
		base = localnode.EmbeddedBase(dir)
		if m, err = localnode.ReadMesh(localnode.EmbeddedFile(dir)); errors.Is(err, fs.ErrNotExist) {
			return t.printStatus(c, nodeView{Nodes: []wire.NodeInfo{}})
		} else if err != nil {
			return err
		}
	}
	key, err := identity.Open(localnode.KeyFile(dir))
	if err != nil {
		return err
	}
	v, err := statusOf(c.Context, localnode.User{Home: dir, Key: key}, m, base, joined)
	if err != nil && (!joined || c.Context.Err() != nil) {
		return err
	}
	return errors.Join(t.printStatus(c, v), err) // The local node is shown even if the mesh is unreachable.
}

func statusOf(
	ctx context.Context, u localnode.User, m localnode.SignedMesh, base string, joined bool,
) (nodeView, error) {
	v := nodeView{Nodes: []wire.NodeInfo{}}
	h, found := localnode.FindHolder(base)
	if found {
		// If this process can take the node lock, no node is running, and the address file is left over from a killed
		// process.
		if s, err := localnode.TakeNodeLock(base); err == nil {
			found = false
			if err := s.Release(); err != nil {
				return v, err
			}
		}
	}
	if !found && !joined {
		return v, nil
	}
	if found {
		v.Running, v.PID, v.Background = true, h.PID, h.Background
		v.Hours = localnode.Hours(u.Home, h, time.Now())
		if err := u.Own(ctx, m, base, v.queryNode); term.IsRefusal(err) && !joined && ctx.Err() == nil {
			return v, localnode.Silent(base)
		}
	}
	use := func(ctx context.Context, cl *client.Client) error {
		if v.Node == nil && joined {
			v.Paths = []wire.Path{cl.Path()}
		}
		ids := []record.NodeID{h.Node}
		for _, task := range v.Tasks {
			ids = append(ids, task.Tenant)
		}
		for n, err := range cl.Nodes(ctx) {
			if err != nil {
				return err
			}
			v.Nodes, ids = append(v.Nodes, n), append(ids, n.ID)
		}
		v.Names, v.reserve = localnode.Names(ctx, cl, ids...), localnode.ReservePrice(ctx, cl)
		if joined {
			v.readDraws(ctx, cl, u.Home)
			v.Directive = directiveOn(ctx, cl, u.Home)
		}
		return nil
	}
	if joined {
		return v, u.Joined(ctx, m, use)
	}
	done, err := u.Through(ctx, m, client.Config{Addrs: map[record.NodeID]string{h.Node: h.Addr}}, use)
	if !done && ctx.Err() == nil {
		err = localnode.Silent(base)
	}
	return v, err
}

// drawsTimeout keeps the status from waiting for keepers that have lost their quorum.
const drawsTimeout = 5 * time.Second

// readDraws fills in the tasks of the home's node whose pay is not final.
func (v *nodeView) readDraws(ctx context.Context, cl *client.Client, home string) {
	key, exists := localnode.ExistingKey(localnode.NodeKeyFile(home))
	if !exists || v.Node != nil && !slices.Contains(v.Node.Roles, "provider") {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, drawsTimeout)
	defer cancel()
	draws, err := ledgerview.DrawsOf(ctx, cl, key.ID())
	v.Draws, v.DrawsUnknown = draws, err != nil
}

func (v nodeView) undeliveredCell() string {
	if v.DrawsUnknown {
		return "unknown, because the ledger did not answer in time; try: meshctl account show"
	}
	return v.UndeliveredTextOf(v.isForSale(), v.Duties)
}

func (v nodeView) isForSale() bool {
	isOpen := func(d wire.Device) bool { return d.Offer.Open }
	return v.Node != nil && v.Node.Offer != nil && v.Node.Offer.Open || slices.ContainsFunc(v.Devices, isOpen)
}

// dutiesText lists the local node's duties, each with its devices if the node has several.
func (v nodeView) dutiesText() string {
	var list []string
	for _, d := range v.Duties {
		text := term.Duty(d)
		for _, i := range d.Devices {
			if len(v.Devices) > 1 && i >= 0 && i < len(v.Devices) {
				text += " (" + v.Devices[i].Name + ")"
			}
		}
		list = append(list, text)
	}
	return strings.Join(list, " · ")
}

// queryNode fills in the status that the local node reports.
func (v *nodeView) queryNode(ctx context.Context, cl *client.Client, id record.NodeID) error {
	s, err := cl.Status(ctx, id)
	if err == nil {
		v.Node = &s
		v.Paths, _ = cl.Paths(ctx, id)     // Older nodes do not report paths.
		v.Devices, _ = cl.Devices(ctx, id) // Nor do they, or nodes that sell nothing, report devices.
		health, _ := cl.Health(ctx, id)    // Nor do they report problems.
		v.Problems = health.Problems
		duties, _ := cl.Duties(ctx, id) // Nor do they report duties.
		v.Duties = duties.Duties
	}
	if err == nil && s.Offer != nil {
		activity, _ := cl.Activity(ctx, id) // Older providers report neither their tasks nor their resources.
		v.Tasks = activity.Tasks
		if r, err := cl.Resources(ctx, id); err == nil {
			v.Resources = &r
		}
	}
	return err
}

func (v nodeView) pathsText() string {
	var list []string
	for _, p := range v.Paths {
		list = append(list, localnode.PathText(p))
	}
	return strings.Join(list, " · ")
}

func (t commands) printStatus(c *cli.Context, v nodeView) error {
	if done, err := t.Encode(c, v); done {
		return err
	}
	if c.String("output") == "name" {
		return term.List(t.Terminal, c, v.Nodes, term.NodeColumns())
	}
	term.SetNamer(c, func([]record.NodeID) map[record.NodeID]string { return v.Names })
	err := term.Show(t.Terminal, c, v, localNodeColumns())
	if v.Directive != "" {
		fmt.Fprintln(t.Out, term.Clean(v.Directive))
	}
	for _, p := range v.Problems {
		fmt.Fprintf(t.Out, "problem: %s\n", term.Clean(p.Detail))
	}
	if err == nil && len(v.Devices) > 1 {
		fmt.Fprintln(t.Out)
		err = term.List(t.Terminal, c, v.Devices, deviceColumns(v))
	}
	if err == nil && len(v.Tasks) > 0 {
		fmt.Fprintln(t.Out)
		err = term.List(t.Terminal, c, v.Tasks, runningTaskColumns(v))
	}
	if err != nil || len(v.Nodes) == 0 {
		return err
	}
	var rows []wire.NodeInfo
	for _, n := range v.Nodes {
		rows = append(rows, n.PerDevice()...)
	}
	fmt.Fprintln(t.Out)
	return term.List(t.Terminal, c, rows, term.NodeColumnsAt(v.reserve))
}

func runningTaskColumns(v nodeView) []term.Column[wire.RunningTask] {
	return []term.Column[wire.RunningTask]{
		{Head: "running job", Cell: func(t wire.RunningTask) string { return t.Job.JobID() }},
		{Head: "task", Cell: func(t wire.RunningTask) string { return fmt.Sprint(t.Shard) }},
		{Head: "tenant", Cell: func(t wire.RunningTask) string {
			return term.Named(t.Tenant.Short(), v.Names[t.Tenant])
		}},
		{Head: "device", Cell: v.devicesOf},
		{Head: "age", Cell: func(t wire.RunningTask) string { return term.Stamp(t.Started).Age() }},
		{Head: "so far", Money: true, Cell: func(t wire.RunningTask) string { return humanize.Credits(t.Charge) + " cr" }},
	}
}

// devicesOf names a task's devices. A node that has chosen its only device itself calls that one "auto" or gives it no
// name, so the device's model is shown instead.
func (v nodeView) devicesOf(t wire.RunningTask) string {
	names := strings.Join(t.Devices, ",")
	if (names == "auto" || names == "") && v.Node != nil && v.Node.Offer != nil {
		return term.Device(v.Node.Offer.Device)
	}
	return names
}

// resourceColumn returns the line of one of term.Resources.
func resourceColumn(name string) term.Column[nodeView] {
	return term.Column[nodeView]{Head: name, Cell: func(v nodeView) string {
		if v.Resources == nil {
			return ""
		}
		for _, r := range term.Resources(*v.Resources) {
			if r.Name == name {
				return r.Text
			}
		}
		return ""
	}}
}

func deviceColumns(v nodeView) []term.Column[wire.Device] {
	return []term.Column[wire.Device]{
		{Head: "gpu", Cell: func(d wire.Device) string { return d.Name }},
		{Head: "model", Cell: func(d wire.Device) string { return term.Device(d.Offer.Device) }},
		{Head: "free vram", Cell: func(d wire.Device) string {
			return humanize.Size(d.FreeVRAM) + " of " + humanize.Size(d.Offer.Device.VRAM)
		}},
		{Head: "ask/h", Money: true, Cell: func(d wire.Device) string { return humanize.Credits(d.Offer.Ask) }},
		{Head: "slots", Cell: func(d wire.Device) string {
			return fmt.Sprintf("%d of %d", d.Offer.Leases, d.Offer.Slots)
		}},
		{Head: "state", Cell: func(d wire.Device) string {
			return v.state(d.Offer, slices.IndexFunc(v.Devices, func(x wire.Device) bool { return x.Name == d.Name }))
		}},
		{Head: "speed", Cell: func(d wire.Device) string { return term.Speed(d.Offer) }, Wide: true},
		{Head: "faults", Cell: func(d wire.Device) string { return fmt.Sprint(d.Faults) }, Wide: true},
		{Head: "uuid", Cell: func(d wire.Device) string { return d.UUID }, Wide: true},
	}
}

// listing returns the local node as the gateway lists it, or the zero value.
func (v nodeView) listing() wire.NodeInfo {
	if i := slices.IndexFunc(v.Nodes, func(n wire.NodeInfo) bool { return v.Node != nil && n.ID == v.Node.ID }); i >= 0 {
		return v.Nodes[i]
	}
	return wire.NodeInfo{}
}

// state describes the device with the given index and, if it takes no task, says why. It adds four reasons to those of
// offerState: the device is recomputing a task, the node owes a delivery, the slots are taken, or no tenant can pay the
// price.
func (v nodeView) state(o wire.Offer, index int) string {
	for _, d := range v.Duties {
		if o.State == "free" && d.TakesSlot() && slices.Contains(d.Devices, index) {
			return "on offer, and busy with a " + term.Clean(d.Kind)
		}
	}
	if listed := v.listing().Offer; o.State == "free" && listed.State == wire.StateDelivering {
		return "on offer, but it gets no new tasks, because " + listed.Why
	}
	if o.State == "free" && o.Slots > 0 && o.Leases >= o.Slots {
		return fmt.Sprintf("busy: %d of %d %s in use", o.Leases, o.Slots, humanize.Plural(int(o.Slots), "slot"))
	}
	if o.State != "free" || !term.TooExpensive(o, v.reserve) {
		return offerState(o)
	}
	return fmt.Sprintf("too expensive: it asks %s cr an hour, and the highest floor that sells is %s",
		humanize.Credits(o.Ask),
		humanize.Credits(pricing.PerDeviceHour(market.HighestFloor(v.reserve), o.Device.Speed)))
}

// ofOnlyDevice returns a cell that is empty unless the node has exactly one device. Several get a table of their own.
func ofOnlyDevice(cell func(wire.Offer) string) func(nodeView) string {
	return func(v nodeView) string {
		if v.Node == nil || v.Node.Offer == nil || len(v.Devices) > 1 {
			return ""
		}
		return cell(*v.Node.Offer)
	}
}

// supervisedJobs is empty for a node that is no gateway, because only gateways count jobs.
func supervisedJobs(s wire.StatusReply) string {
	if !slices.Contains(s.Roles, "gateway") {
		return ""
	}
	return fmt.Sprintf("%d active", s.Jobs)
}

func runningTasks(s wire.StatusReply) string {
	if s.Offer == nil {
		return ""
	}
	return fmt.Sprintf("%d running", s.Offer.Leases)
}

func localNodeColumns() []term.Column[nodeView] {
	of := func(f func(wire.StatusReply) string) func(nodeView) string {
		return func(v nodeView) string {
			if v.Node == nil {
				return ""
			}
			return f(*v.Node)
		}
	}
	return []term.Column[nodeView]{
		{Head: "this node", Cell: func(v nodeView) string {
			switch {
			case !v.Running:
				return "not running; start it with: meshctl node run"
			case v.Node == nil:
				return fmt.Sprintf("process %d is not responding", v.PID)
			case v.Background:
				return fmt.Sprintf("running in the background until idle for %v", localnode.IdleTime)
			}
			return "running"
		}},
		{Head: "id", Cell: func(v nodeView) string {
			return of(func(s wire.StatusReply) string { return term.Named(s.ID.Short(), v.Names[s.ID]) })(v)
		}},
		{Head: "address", Cell: of(func(s wire.StatusReply) string { return s.Addr })},
		{Head: "mesh", Cell: of(func(s wire.StatusReply) string { return s.Name + " (" + s.Mesh.String()[:12] + ")" })},
		{Head: "path", Cell: nodeView.pathsText},
		{Head: "roles", Cell: of(func(s wire.StatusReply) string { return strings.Join(s.Roles, ", ") })},
		{Head: "device", Cell: func(v nodeView) string {
			return ofOnlyDevice(func(o wire.Offer) string { return v.state(o, 0) })(v)
		}},
		{Head: "hours", Cell: func(v nodeView) string { return v.Hours }},
		{Head: "speed", Cell: ofOnlyDevice(term.Speed)},
		{Head: "reliability", Cell: func(v nodeView) string {
			i := slices.IndexFunc(v.Nodes, func(n wire.NodeInfo) bool { return v.Node != nil && n.ID == v.Node.ID })
			if i < 0 {
				return ""
			}
			if v.Nodes[i].Q == 0 {
				return term.Reliability(0)
			}
			return term.Reliability(v.Nodes[i].Q) + ", a cautious estimate that starts at 0 and rises with each finished task"
		}},
		resourceColumn("disk"), resourceColumn("upload"), resourceColumn("download"), resourceColumn("threads"),
		{Head: "up", Cell: of(func(s wire.StatusReply) string { return term.Stamp(s.Since).Age() })},
		{Head: "since", Cell: of(func(s wire.StatusReply) string { return term.Stamp(s.Since).String() }), Wide: true},
		{Head: "jobs", Cell: of(supervisedJobs)},
		{Head: "tasks", Cell: of(runningTasks)},
		{Head: "other work", Cell: nodeView.dutiesText},
		{Head: "undelivered", Cell: nodeView.undeliveredCell},
		{Head: "awaits check", Cell: nodeView.AwaitingCheckText},
		{Head: "entries", Cell: of(func(s wire.StatusReply) string { return fmt.Sprint(s.Entries) }), Wide: true},
		{Head: "process", Cell: func(v nodeView) string {
			if !v.Running {
				return ""
			}
			return fmt.Sprintf("%d; stop it with: meshctl node stop", v.PID)
		}},
	}
}
