// Package jobspec turns the options of a job, from flags or a job file, into a request, and
// loads its module and inputs.
package jobspec

import (
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"time"

	"idlemesh/cli/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
	"idlemesh/mesh/pool"
)

// An option is one thing to ask of a job: a flag of submit and, by the same name, a
// key of job.yaml.
type option struct {
	Name, Usage string
	set         func(*Options, Setting) error
	Many        bool // may be given again
	keyed       bool // is KEY=VALUE
	Alone       bool // is true or false; as a flag it needs no value
}

// A Setting is an option's value and where it was read.
type Setting struct {
	Option string
	Text   string
	Where  string // for messages
	dir    string // that relative paths start from
}

// key is what a later setting must share to take this one's place.
func (s Setting) key(o option) string {
	if o.keyed {
		k, _, _ := strings.Cut(s.Text, "=")
		return k
	}
	return ""
}

// A Options becomes a request as settings are read.
type Options struct {
	client.Request
	Source Setting  // of the module
	near   string   // of a gateway, the start of its name
	node   string   // the start of its name
	others []string // gateways, likewise
	judges []string // keepers, likewise
	stdin  bool     // is taken
}

// Known are all of them, in the order of help. Zero values leave the choice to
// package client, except for retries and preemptions.
var Known = [...]option{
	{Name: "input", Usage: "give the module `NAME=PATH`, a file or folder, at /in/NAME (repeatable)", set: setInput, Many: true, keyed: true},
	{Name: "arg", Usage: "pass the module argument `ARG`, before those after -- (repeatable)", set: setArg, Many: true},
	{Name: "env", Usage: "set `NAME=VALUE` in its environment (repeatable)", set: setEnv, Many: true, keyed: true},
	{Name: "secret", Usage: "give the module the file `NAME=PATH` at /run/secrets/NAME, sealed for the one node that runs it (repeatable)", set: setSecret, Many: true, keyed: true},
	{Name: "node", Usage: "run on `NODE` and no other; see meshctl node status", set: word(func(d *Options) *string { return &d.node })},
	{Name: "label", Usage: "mark the job `KEY=VALUE`, to find it again (repeatable)", set: setLabel, Many: true, keyed: true},
	{Name: "shards", Usage: "run `N` tasks, told apart by MESH_SHARD_INDEX", set: setShards},
	{Name: "pool", Usage: "start `N` tasks together, on a node each within --max-rtt, and let them speak by rank", set: setPool},
	{Name: "tier", Usage: "ask for `TIER`: bronze (preemptible), silver or gold", set: setTier},
	{Name: "max-price", Usage: "pay at most `CREDITS` per GPU-hour of work (0.50)", set: amount(func(d *Options) *record.Amount { return &d.MaxPrice })},
	{Name: "max-total", Usage: "pay at most `CREDITS` for the whole job; held until it ends (an hour's work for each task)", set: amount(func(d *Options) *record.Amount { return &d.MaxTotal })},
	{Name: "min-vram", Usage: "want `SIZE` of GPU memory, such as 16GiB", set: bytesOf(func(d *Options) *uint64 { return &d.Needs.VRAM })},
	{Name: "gpu", Usage: "want the GPU `MODEL`", set: word(func(d *Options) *string { return &d.Needs.Model })},
	{Name: "region", Usage: "stay in `REGION`", set: word(func(d *Options) *string { return &d.Needs.Region })},
	{Name: "near", Usage: "be close to the gateway `NODE`; see --max-rtt", set: word(func(d *Options) *string { return &d.near })},
	{Name: "max-rtt", Usage: "want a round trip of at most `TIME`, such as 50ms, from that gateway", set: setRTT},
	{Name: "min-reliability", Usage: "want a node that keeps its word at least `SHARE` of the time, such as 0.9", set: setReliability},
	{Name: "overflow", Usage: "wait `TIME` for nodes that you own or have reserved, then use the mesh; or never (30s)", set: setOverflow},
	{Name: "delegate", Usage: "let gateway `NODE` go on with the job when the first one is gone (repeatable)", set: setDelegate, Many: true},
	{Name: "memory", Usage: "give each task at most `SIZE` of memory (1GiB)", set: bytesOf(func(d *Options) *uint64 { return &d.Limits.Memory })},
	{Name: "fuel", Usage: "end a task whose own work takes more than `N` of fuel, about a nanosecond each; kernels aside (no limit)", set: setFuel},
	{Name: "timeout", Usage: "end a task that runs longer than `TIME` (1h)", set: setTimeout},
	{Name: "retries", Usage: "start a task `N` times more when its node is lost (3)", set: setRetries},
	{Name: "max-preemptions", Usage: "let a task make room `N` times for one of a better tier, and go on elsewhere (2)", set: setPreemptions},
	{Name: "transcript", Usage: "keep what each task hears from outside, so that meshctl job replay can check it", set: setTranscript, Alone: true},
	{Name: "audit", Usage: "let `WHO` see what a replay needs: self (you and your gateway), any (the keepers too, so that false payouts can be taken back), KEEPER,KEEPER (only these of them) or none", set: setAudit},
	{Name: "retention", Usage: "keep outputs and logs for `TIME` after the end (168h)", set: setRetention},
}

func optionNamed(name string) (option, bool) {
	for _, o := range Known {
		if o.Name == name {
			return o, true
		}
	}
	return option{}, false
}

// Merge returns the settings of a job file without those that flags replace, then
// the flags. A flag replaces the value of its key, or all that its option had.
func Merge(file, flags []Setting) []Setting {
	var out []Setting
	for _, s := range file {
		o, _ := optionNamed(s.Option)
		replaced := false
		for _, f := range flags {
			replaced = replaced || f.Option == s.Option && f.key(o) == s.key(o)
		}
		if !replaced {
			out = append(out, s)
		}
	}
	return append(out, flags...)
}

// Read makes a job's options of settings.
func Read(settings []Setting) (*Options, error) {
	d := &Options{Request: client.Request{Retries: 3, Preemptions: 2}}
	for _, s := range settings {
		if s.Option == "module" {
			d.Source = s
			continue
		}
		o, ok := optionNamed(s.Option)
		if !ok {
			return nil, term.Usage("meshctl submit --help", "%s: unknown option", s.Where)
		}
		if err := o.set(d, s); err != nil {
			return nil, term.Usage("meshctl submit --help", "%s: %v", s.Where, err)
		}
	}
	if d.Pool && d.Overflow != 0 {
		return nil, term.Usage("meshctl submit --help", "--overflow: a pool gets all its nodes by auction")
	}
	return d, nil
}

func setDelegate(d *Options, s Setting) error {
	if s.Text == "" {
		return errors.New("want the start of a gateway's name")
	}
	d.others = append(d.others, s.Text)
	return nil
}

func setArg(d *Options, s Setting) error {
	d.Args = append(d.Args, s.Text)
	return noNUL(s.Text)
}

func setEnv(d *Options, s Setting) error {
	k, v, err := Pair(s.Text)
	if err == nil && strings.HasPrefix(k, "MESH_") {
		err = fmt.Errorf("%q: names that start with MESH_ are the node's", k)
	}
	if err == nil {
		Put(&d.Env, k, v)
	}
	return err
}

func setLabel(d *Options, s Setting) error {
	k, v, err := Pair(s.Text)
	if err == nil {
		Put(&d.Labels, k, v)
	}
	return err
}

func Put(m *map[string]string, k, v string) {
	if *m == nil {
		*m = map[string]string{}
	}
	(*m)[k] = v
}

func Pair(s string) (k, v string, err error) {
	k, v, ok := strings.Cut(s, "=")
	if !ok || k == "" {
		return "", "", fmt.Errorf("%q: want NAME=VALUE", s)
	}
	return k, v, noNUL(s)
}

func noNUL(s string) error {
	if strings.ContainsRune(s, 0) {
		return fmt.Errorf("%q: has a zero byte", s)
	}
	return nil
}

var errPoolAndShards = errors.New("want --pool or --shards, not both")

func setPool(d *Options, s Setting) (err error) {
	if d.Shards > 0 {
		return errPoolAndShards
	}
	if d.Shards, err = Count(s.Text); err != nil || d.Shards < 2 || d.Shards > pool.MaxRanks {
		return fmt.Errorf("%q: want 2 to %d", s.Text, pool.MaxRanks)
	}
	d.Pool = true
	return nil
}

func setShards(d *Options, s Setting) error {
	if d.Pool {
		return errPoolAndShards
	}
	n, err := Count(s.Text)
	if err == nil && n == 0 {
		err = fmt.Errorf("%q: want at least 1", s.Text)
	}
	d.Shards = n
	return err
}

func setTranscript(d *Options, s Setting) (err error) {
	if d.Record, err = strconv.ParseBool(s.Text); err != nil {
		return fmt.Errorf("%q: want true or false", s.Text)
	}
	return nil
}

func setAudit(d *Options, s Setting) (err error) {
	d.judges = nil
	if d.Audit, err = record.ParseAudit(s.Text); err == nil {
		return nil
	}
	d.Audit, d.judges = record.AuditAny, strings.Split(s.Text, ",")
	if slices.Contains(d.judges, "") {
		return fmt.Errorf("%q: want self, any, none, or the starts of keepers' names with a comma between", s.Text)
	}
	return nil
}

func setRetries(d *Options, s Setting) (err error) {
	d.Retries, err = Count(s.Text)
	return err
}

func setPreemptions(d *Options, s Setting) (err error) {
	d.Preemptions, err = Count(s.Text)
	return err
}

func Count(s string) (uint32, error) {
	n, err := strconv.ParseUint(s, 10, 32)
	if err != nil {
		return 0, fmt.Errorf("%q: want a whole number", s)
	}
	return uint32(n), nil
}

func setTier(d *Options, s Setting) (err error) {
	d.Tier, err = record.ParseTier(s.Text)
	return err
}

func amount(at func(*Options) *record.Amount) func(*Options, Setting) error {
	return func(d *Options, s Setting) error {
		a, err := record.ParseAmount(s.Text)
		if err == nil && a == 0 {
			err = fmt.Errorf("%q: want more than nothing", s.Text)
		}
		*at(d) = a
		return err
	}
}

func bytesOf(at func(*Options) *uint64) func(*Options, Setting) error {
	return func(d *Options, s Setting) (err error) {
		*at(d), err = ParseSize(s.Text)
		return err
	}
}

func word(at func(*Options) *string) func(*Options, Setting) error {
	return func(d *Options, s Setting) error {
		if s.Text == "" {
			return errors.New("want a word")
		}
		*at(d) = s.Text
		return noNUL(s.Text)
	}
}

func setRTT(d *Options, s Setting) error {
	t, err := ParseTime(s.Text)
	d.Needs.MaxRTT = record.Span(t)
	return err
}

func setTimeout(d *Options, s Setting) error {
	t, err := ParseTime(s.Text)
	d.Limits.Wall = uint64(t.Milliseconds())
	return err
}

func setOverflow(d *Options, s Setting) (err error) {
	switch s.Text {
	case "never":
		d.Overflow = -1
	case "0", "0s":
		d.Overflow = time.Millisecond
	default:
		d.Overflow, err = ParseTime(s.Text)
	}
	return err
}

func setFuel(d *Options, s Setting) error {
	n, err := strconv.ParseUint(s.Text, 10, 63)
	if err != nil || n == 0 {
		return fmt.Errorf("%q: want a whole number above 0, such as 60000000000 for about a minute", s.Text)
	}
	d.Limits.Fuel = n
	return nil
}

func setRetention(d *Options, s Setting) (err error) {
	d.Retention, err = ParseTime(s.Text)
	return err
}

func setReliability(d *Options, s Setting) error {
	a, err := record.ParseAmount(s.Text)
	if err != nil || a > record.Credit || a == 0 {
		return fmt.Errorf("%q: want a share above 0 and at most 1, such as 0.9", s.Text)
	}
	d.Needs.Reliability = uint32(a)
	return nil
}

// ParseTime reads a span of at least a millisecond: Go's durations, and days.
func ParseTime(s string) (time.Duration, error) {
	days, ok := strings.CutSuffix(s, "d")
	unit := s
	if n, err := strconv.ParseUint(days, 10, 16); ok && err == nil {
		unit = fmt.Sprintf("%dh", n*24)
	}
	d, err := time.ParseDuration(unit)
	if err != nil || d < time.Millisecond {
		return 0, fmt.Errorf("%q: want a time of at least 1ms, such as 90s, 50ms, 72h or 7d", s)
	}
	return d, nil
}

var units = map[string]int64{"": 1, "B": 1, "K": 1 << 10, "KIB": 1 << 10, "KB": 1e3, "M": 1 << 20, "MIB": 1 << 20, "MB": 1e6,
	"G": 1 << 30, "GIB": 1 << 30, "GB": 1e9, "T": 1 << 40, "TIB": 1 << 40, "TB": 1e12}

// ParseSize reads bytes, such as 16GiB, 1.5GB, 512M (that is MiB) or 4096.
func ParseSize(s string) (uint64, error) {
	bad := fmt.Errorf("%q: want a size above 0, such as 16GiB, 512MiB or 4096", s)
	number := strings.TrimRight(s, "kKmMgGtTiIbB")
	unit, ok := units[strings.ToUpper(s[len(number):])]
	if !ok || number == "" || len(number) > 20 || strings.Trim(number, "0123456789.") != "" {
		return 0, bad
	}
	r, ok := new(big.Rat).SetString(number)
	if !ok {
		return 0, bad
	}
	n := new(big.Int).Quo(r.Mul(r, new(big.Rat).SetInt64(unit)).Num(), r.Denom())
	if !n.IsInt64() || n.Sign() == 0 {
		return 0, bad
	}
	return n.Uint64(), nil
}
