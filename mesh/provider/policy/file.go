package policy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"idlemesh/ledger/record"
	"idlemesh/mesh/humanize"
	"idlemesh/mesh/market/workload"
)

// Size limits for policy.yaml.
const (
	maxFile    = 64 << 10
	maxWindows = 100
	maxTenants = 1000
	maxSlots   = 1024
)

// Template is a policy.yaml that documents every key. Its values equal the defaults: the default floor, always for
// sale, and open to all tenants.
const Template = `# policy.yaml: what this node sells. Every key is optional.

# floor: your minimum price for one hour of each device, in credits, such as "0.12". It is
# the price of bronze work; silver and gold pay more. With null, the node asks half of the
# mesh's maximum price for gold, and less while it finds no work.
floor: null

# price: dynamic pricing above the floor. The ask rises towards ceiling while more than fill
# percent of the slots are busy, and falls while fewer are. It is at least the cost of electricity
# (credits per kWh) at the measured power draw, or at watts if there is no sensor. Example:
#   price: {ceiling: "0.40", fill: 70, electricity: "0.30", watts: 350}
price: {}

# reservations: lets a tenant book the device within your windows, at price credits an hour.
# Your own workload does not reclaim a reserved device. Missed objectives reduce the bill, and
# missed availability also costs the node a quarter of the price. p95 is the latency of calls
# to a service and depends on the tenant's module, so omit it for unknown tenants. Example:
#   reservations: {price: "0.60", shortest: 30m, availability: 0.99, start-within: 10s, p95: 2s}
reservations: {}

# region: the node's location, which tenants can filter by, such as eu-de or us-east.
region: ""

# zone: the IANA time zone of the windows below, such as Europe/Berlin.
zone: UTC

# windows: the weekly hours in which the node is for sale. Empty means always. days is a day,
# a range or a list, and defaults to every day. If until is not later than from, the window
# ends on the next day. Example for weekday nights and weekends:
#   windows:
#     - {days: mon-thu, from: "18:00", until: "08:00"}
#     - {days: [fri], from: "18:00", until: "24:00"}
#     - {days: [sat, sun], from: "00:00", until: "24:00"}
windows: []

# min-window: stop selling a window when less than this much of it remains.
min-window: 0s

# tiers: the service tiers that you sell: bronze may be preempted, silver runs on demand and
# gold is reserved. Empty means all.
tiers: []

# tenants: the accounts that you serve, as 52-character IDs printed by "meshctl key show".
# Empty means all.
tenants: []

# workloads: what you run for others, by a module's hash or publisher ("meshctl module show")
# or by the kind of job (batch, service, pool or images). deny wins over allow. If allow lists
# modules or publishers, a module must match one of them. Example:
#   workloads:
#     allow: {publishers: [ID], modules: [SHA256]}
#     deny: {kinds: [service]}
workloads: {}

# own-kernels: whether other accounts may run kernels of their own here. On a GPU, code that
# is generated from such a kernel reaches the driver's compiler. With null, they may on a CPU
# and in a team's mesh, and otherwise not. Your own jobs always may.
own-kernels: null

# slots: the number of concurrent tasks on each device. 0 lets the node decide.
slots: 0

# limits: how much of this machine the node may use. disk covers inputs, outputs, snapshots and
# compiled modules. threads is the number of CPU threads for all tasks. The node does not bid
# for a job that the limits cannot serve. A key that is absent or 0 has no limit, except for
# memory: a CPU sells that much to all tenants together, by default half of the machine's. Example:
#   limits: {disk: 50GiB, upload: 10Mbit/s, download: 100Mbit/s, threads: 4, memory: 8GiB}
limits: {}

# hand-back: when you reclaim the device, its tasks stop within this time.
hand-back: 5s

# foreign-load: reclaim the device when other processes use more than this percentage of its
# time for 3 seconds.
foreign-load: 5

# dedicated: true says that nothing else uses the GPU, so no process on it counts as your work.
# Set it in a rented container, where the driver does not tell the node's processes from others.
dedicated: false

# reclaim-on: other signs of your return that reclaim the device: input (keyboard or mouse
# activity), fullscreen (a full-screen application) and battery (no mains power). Example:
#   reclaim-on: [input, fullscreen, battery]
reclaim-on: []

# quiet: how long a reclaimed device must be idle before it is for sale again.
quiet: 3m

# max-celsius: stop tasks when the device is hotter than this. 0 means no cap. The cap has no
# effect without a temperature sensor.
max-celsius: 0

# max-watts: stop tasks when the device draws more power than this. 0 means no cap. The cap
# has no effect without a power sensor.
max-watts: 0

# devices: settings for single GPUs, by the name or UUID that "meshctl node status" shows.
# Each may hold any key above except region, workloads, own-kernels and limits, and replaces
# it. Example:
#   devices:
#     cuda:0: {floor: "0.30", windows: [{from: "22:00", until: "07:00"}]}
devices: {}
`

type policyFile struct {
	Floor     *yamlValue[record.Amount]  `yaml:"floor"`
	Region    string                     `yaml:"region"`
	Zone      *yamlValue[*time.Location] `yaml:"zone"`
	Windows   []windowSpec               `yaml:"windows"`
	MinWindow *yamlValue[record.Millis]  `yaml:"min-window"`
	Tiers     []yamlValue[record.Tier]   `yaml:"tiers"`
	Tenants   []yamlValue[record.NodeID] `yaml:"tenants"`
	Slots     *yamlValue[uint32]         `yaml:"slots"`
	HandBack  *yamlValue[record.Millis]  `yaml:"hand-back"`
	Load      *yamlValue[uint32]         `yaml:"foreign-load"`
	Dedicated bool                       `yaml:"dedicated"`
	On        []yamlValue[Signals]       `yaml:"reclaim-on"`
	Quiet     *yamlValue[record.Millis]  `yaml:"quiet"`
	Celsius   *yamlValue[uint32]         `yaml:"max-celsius"`
	Watts     *yamlValue[uint32]         `yaml:"max-watts"`
	Price     price                      `yaml:"price"`

	Reservations reservations `yaml:"reservations"`
	Workloads    workloads    `yaml:"workloads"`
	Limits       limitsFile   `yaml:"limits"`

	OwnKernels *yamlValue[KernelRule] `yaml:"own-kernels"`

	Devices map[string]deviceFile `yaml:"devices"`
}

type reservations struct {
	Price *yamlValue[record.Amount] `yaml:"price"`
	// Availability is a fraction. It is parsed as an Amount because both have six decimal places.
	Availability *yamlValue[record.Amount] `yaml:"availability"`
	StartWithin  *yamlValue[record.Millis] `yaml:"start-within"`
	P95          *yamlValue[record.Millis] `yaml:"p95"`
	Shortest     *yamlValue[record.Millis] `yaml:"shortest"`
}

type price struct {
	Ceiling     *yamlValue[record.Amount] `yaml:"ceiling"`
	Fill        *yamlValue[uint32]        `yaml:"fill"`
	Electricity *yamlValue[record.Amount] `yaml:"electricity"`
	Watts       *yamlValue[uint32]        `yaml:"watts"`
}

type windowSpec struct {
	Days  *yamlValue[[7]bool] `yaml:"days"`
	From  *yamlValue[int]     `yaml:"from"`
	Until *yamlValue[int]     `yaml:"until"`
	line  int
}

// Parse parses policy.yaml. It rejects unknown keys and invalid values, so that a typo cannot put a device up for
// sale by accident. Errors include the line number.
func Parse(b []byte) (Policy, error) {
	p, err := read(b)
	if err != nil {
		return Policy{}, fmt.Errorf("policy: %w%s", err, humanize.YAMLHint(b))
	}
	return p, nil
}

func read(b []byte) (Policy, error) {
	if len(b) > maxFile {
		return Policy{}, fmt.Errorf("the file has %d bytes, the limit is %d", len(b), maxFile)
	}
	var f policyFile
	d := yaml.NewDecoder(bytes.NewReader(b))
	d.KnownFields(true)
	if err := d.Decode(&f); errors.Is(err, io.EOF) {
		return Policy{DefaultFloor: true}, nil
	} else if err != nil {
		return Policy{}, oneLine(err)
	}
	if err := d.Decode(new(yaml.Node)); !errors.Is(err, io.EOF) {
		return Policy{}, errors.New("the file must contain only one YAML document")
	}
	p, err := f.policy()
	if err == nil && len(f.Devices) > 0 {
		p.Devices, err = devicePolicies(b, f)
	}
	return p, err
}

func (f policyFile) policy() (Policy, error) {
	p := Policy{Floor: f.Floor.or(0), DefaultFloor: f.Floor == nil, Region: f.Region, Zone: f.Zone.or(nil),
		Slots: f.Slots.or(0), HandBack: f.HandBack.or(0), MinWindow: f.MinWindow.or(0), Limits: f.Limits.limits(),
		Price: Price{f.Price.Ceiling.or(0), f.Price.Fill.or(0), f.Price.Electricity.or(0), f.Price.Watts.or(0)},
		Presence: ReclaimPolicy{
			Load: int(f.Load.or(0)), Quiet: f.Quiet.or(0), MaxCelsius: int(f.Celsius.or(0)),
			MaxWatts: int(f.Watts.or(0)), On: union(f.On), Dedicated: f.Dedicated,
		}}
	p.OwnKernels = f.OwnKernels.or(KernelsByDefault)
	r := f.Reservations
	p.Reservations = Reservations{
		r.Price.or(0), record.Objectives{
			Availability: uint32(r.Availability.or(0)), StartWithin: r.StartWithin.or(0), P95: r.P95.or(0),
		}, r.Shortest.or(0),
	}
	switch {
	case r.Availability.or(0) > 1e6:
		return p, errors.New("reservations: availability: expected a fraction of at most 1, such as 0.99")
	case len(f.Windows) > maxWindows:
		return p, fmt.Errorf("the policy has %d windows, the limit is %d", len(f.Windows), maxWindows)
	case len(f.Tenants) > maxTenants:
		return p, fmt.Errorf("the policy lists %d tenants, the limit is %d", len(f.Tenants), maxTenants)
	case p.Slots > maxSlots:
		return p, fmt.Errorf("slots: %d exceeds the limit of %d", p.Slots, maxSlots)
	case p.Presence.Load > 99:
		return p, fmt.Errorf("foreign-load: %d percent: want 1 to 99, or 0 for the default", p.Presence.Load)
	case p.Presence.MaxCelsius > 200:
		return p, fmt.Errorf("max-celsius: %d: want up to 200, or 0 for no cap", p.Presence.MaxCelsius)
	case p.Presence.MaxWatts > 5000:
		return p, fmt.Errorf("max-watts: %d: want up to 5000, or 0 for no cap", p.Presence.MaxWatts)
	case p.Price.Ceiling != 0 && p.Price.Ceiling < p.Floor:
		return p, fmt.Errorf("price: the ceiling of %v is below the floor of %v", p.Price.Ceiling, p.Floor)
	case p.Price.Fill > 99:
		return p, fmt.Errorf("price: fill: %d percent: want 1 to 99", p.Price.Fill)
	case p.Price.Watts > 5000 || p.Price.Electricity > 0 && p.Price.Watts == 0:
		return p, errors.New("price: electricity also requires watts (1 to 5000), " +
			"which is the assumed power draw under load when no sensor reports it")
	case len(f.Region) > 64:
		return p, errors.New("region: must be at most 64 bytes")
	}
	for _, w := range f.Windows {
		if w.From == nil || w.Until == nil {
			return p, fmt.Errorf("line %d: a window needs the keys \"from\" and \"until\"", w.line)
		}
		if w.From.v == 24*60 {
			return p, fmt.Errorf("line %d: a window cannot start at 24:00; use 00:00 of the next day", w.line)
		}
		every := [7]bool{true, true, true, true, true, true, true}
		p.Windows = append(p.Windows, Weekly{Days: w.Days.or(every), From: w.From.v, Until: cmp.Or(w.Until.v, 24*60)})
	}
	for _, t := range f.Tiers {
		p.Tiers = append(p.Tiers, t.v)
	}
	for _, t := range f.Tenants {
		p.Tenants = append(p.Tenants, t.v)
	}
	p.Workloads = workload.Rules{Allow: f.Workloads.Allow.list(), Deny: f.Workloads.Deny.list()}
	return p, f.Workloads.check(p)
}

// UnmarshalYAML decodes a window and remembers its line number. It checks for unknown keys itself, because the
// decoder's KnownFields option does not apply inside a custom unmarshaler.
func (w *windowSpec) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.MappingNode {
		for i := 0; i < len(n.Content); i += 2 {
			if k := n.Content[i]; !slices.Contains([]string{"days", "from", "until"}, k.Value) {
				return fmt.Errorf("line %d: unknown key %q in a window: want days, from, until", k.Line, k.Value)
			}
		}
	}
	type plain windowSpec
	w.line = n.Line
	return n.Decode((*plain)(w))
}

// A yamlValue wraps a value of type T so that this package parses it, instead of the YAML decoder.
type yamlValue[T any] struct{ v T }

func (t *yamlValue[T]) or(def T) T {
	if t == nil {
		return def
	}
	return t.v
}

// UnmarshalYAML parses the value and adds the line number to any error.
func (t *yamlValue[T]) UnmarshalYAML(n *yaml.Node) (err error) {
	words := strings.Split(n.Value, ",")
	switch v := any(&t.v).(type) {
	case *[7]bool:
		if n.Kind == yaml.SequenceNode {
			words = nil
			for _, c := range n.Content {
				words = append(words, c.Value)
			}
		}
		*v, err = parseDays(words)
	case *record.Amount:
		*v, err = record.ParseAmount(n.Value)
	case **time.Location:
		*v, err = parseZone(n.Value)
	case *int:
		*v, err = humanize.ParseTimeOfDay(n.Value)
	case *uint32:
		*v, err = parseCount(n.Value)
	case *record.Millis:
		*v, err = parseDuration(n.Value)
	case *byteSize:
		*v, err = parseSize(n.Value)
	case *memorySize:
		*v, err = parseMemory(n.Value)
	case *byteRate:
		*v, err = parseRate(n.Value)
	case *Signals:
		*v, err = parseSignal(n.Value)
	case *KernelRule:
		*v, err = parseKernelRule(n)
	case *record.Tier:
		*v, err = record.ParseTier(n.Value)
	case *record.NodeID:
		*v, err = record.ParseNodeID(n.Value)
	case *record.ModuleHash:
		*v, err = record.ParseModuleHash(n.Value)
	case *workload.Kind:
		*v, err = workload.ParseKind(n.Value)
	}
	if err != nil {
		return fmt.Errorf("line %d: %w", n.Line, err)
	}
	return nil
}

func parseZone(s string) (*time.Location, error) {
	zone, err := time.LoadLocation(s)
	if err != nil || s == "" || s == "Local" {
		return nil, fmt.Errorf("%q is not a time zone: want an IANA name such as Europe/Berlin", s)
	}
	return zone, nil
}

// parseCount parses a non-negative integer. It rejects a value such as 1.5, which the YAML decoder would silently
// truncate to 1.
func parseCount(s string) (uint32, error) {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("%q is not a non-negative whole number", s)
	}
	return uint32(n), nil
}

func parseDuration(s string) (record.Millis, error) {
	d, err := humanize.ParseDuration(s)
	if d < 0 || d > 7*24*time.Hour {
		return 0, fmt.Errorf("invalid duration %q: use a duration of at most one week, such as 5s, 30m or 2h", s)
	}
	return record.Span(d), err
}

var dayNames = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

// dayIndex returns the weekday that has the given name, or at least its first three letters, or -1.
func dayIndex(name string) int {
	name = strings.ToLower(strings.TrimSpace(name))
	for i, short := range dayNames {
		if strings.HasPrefix(name, short) && strings.HasPrefix(strings.ToLower(time.Weekday(i).String()), name) {
			return i
		}
	}
	return -1
}

func parseDays(words []string) (set [7]bool, err error) {
	for _, w := range words {
		first, last, isRange := strings.Cut(strings.ReplaceAll(w, "–", "-"), "-")
		from, to := dayIndex(first), dayIndex(last)
		if !isRange {
			to = from
		}
		if from < 0 || to < 0 {
			return set, fmt.Errorf("invalid days %q: use a day such as mon, a range such as mon-fri, "+
				"or a list of days and ranges",
				w)
		}
		for i := from; ; i = (i + 1) % 7 {
			set[i] = true
			if i == to {
				break
			}
		}
	}
	if set == ([7]bool{}) {
		return set, errors.New("a window needs at least one day; omit days to mean every day")
	}
	return set, nil
}

var (
	unknownField = regexp.MustCompile(`field (.*) not found in type \S+`)
	wantsList    = regexp.MustCompile(`cannot unmarshal .* into \[\]\S+`)
	wantsMapping = regexp.MustCompile(`cannot unmarshal .* into (policy\.|map\[)\S+`)
)

// oneLine reformats a multi-line YAML decoder error as a single line.
func oneLine(err error) error {
	s := strings.TrimPrefix(err.Error(), "yaml: ")
	s = strings.TrimPrefix(s, "unmarshal errors:\n")
	s = unknownField.ReplaceAllString(s, "unknown key $1")
	s = wantsList.ReplaceAllString(s, "expected a list, such as [a, b]")
	s = wantsMapping.ReplaceAllString(s, "expected keys and values, such as {key: value}")
	return errors.New(strings.Join(strings.Fields(s), " "))
}
