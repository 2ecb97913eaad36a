// Package jobspec turns submit's flags and job files into a job request.
//
// It also loads the job's module, inputs and secrets. A fitting.Fitter, the fitter, checks the inputs of a particular
// module and raises the job's limits to what they need. An Options value is not safe for concurrent use.
package jobspec

import (
	"strings"

	"golang.org/x/text/encoding"

	"idlemesh/cli/internal/fitting"
	"idlemesh/cli/internal/term"
	"idlemesh/ledger/record"
	"idlemesh/mesh/client"
)

// An option is a job parameter. It is both a flag of submit and a key of job.yaml, under the same name.
type option struct {
	Name, Usage string
	set         func(*Options, Setting) error
	Many        bool // may be repeated
	keyed       bool // has the form KEY=VALUE
	Alone       bool // is a boolean, whose flag takes no value
}

// A Setting is one value of an option, together with its origin.
type Setting struct {
	Option string
	Text   string
	Where  string // origin, for error messages
	dir    string // base for relative paths
	// If onlyBundled is true, the module is never a local file.
	onlyBundled bool
}

// The key method returns the KEY of a KEY=VALUE setting, or "" for other settings. Settings with different keys do
// not override each other.
func (s Setting) key(o option) string {
	if o.keyed {
		k, _, _ := strings.Cut(s.Text, "=")
		return k
	}
	return ""
}

// Options is a job request that is being built from settings.
type Options struct {
	client.Request
	Source           Setting        // where the module comes from
	Fixed            bool           // whether the job is an ONNX graph whose work is known before it runs
	DeviceMemory     uint64         // the job's peak of device memory in bytes; zero if it is unknown
	Products         Products       // of an ONNX graph
	Format           string         // the value of wire.FormatLabel that the job gets; empty unless it asks for one
	KeepAll          bool           // the dry run must take every checkpoint, because it cannot follow the plan
	Preview          *Preview       // the samples from which the work is extrapolated; nil if all are metered
	Exchange         *Exchange      // nil unless the job trains an ONNX model in a pool
	Warnings         []string       // what the module would ignore; FitTo sets it
	fitter           fitting.Fitter // nil until Load
	near             string         // ID prefix of the --near gateway, or nearMe
	node             string         // ID prefix of --node
	delegatePrefixes []string       // ID prefixes of the --delegate gateways
	providerPrefixes []string       // IDs or ID prefixes of --provider
	auditorPrefixes  []string       // ID prefixes of the --audit keepers
	hasClass         bool           // whether --class is set
	hasRetries       bool           // whether --retries is set
	hasPreemptions   bool           // whether --max-preemptions is set
	public           bool           // whether all inputs are public
	hidden           bool           // whether input directories include their hidden files
	send, skip       []string       // patterns for input directories
	links            client.Links   // of input directories
	stdin            bool           // whether stdin is already in use
	passesStdin      bool           // whether the module reads this command's stdin

	encodings   map[string]encoding.Encoding // by the input's name
	outputPaths map[string]string            // the inputs that are outputs of earlier jobs, by name
}

// Known lists all options in the order of the help text. An unset option gets its default from the client package,
// except for the retry and preemption limits.
var Known = [...]option{
	{
		Name: "input",
		Usage: "Add the input `NAME=PATH`: the module sees the file or directory PATH as /in/NAME. " +
			"JOB/PATH is an output of an earlier job, which stays on the mesh (repeatable)",
		set:  setInput,
		Many: true, keyed: true,
	},
	{
		Name: "send", set: setSend, Many: true,
		Usage: "Upload the ignored and hidden files of input directories that match `PATTERN`, " +
			"and a credential that it names (repeatable)",
	},
	{
		Name: "skip", set: setSkip, Many: true,
		Usage: "Leave out the files of input directories that match `PATTERN` (repeatable)",
	},
	{
		Name: "hidden", Usage: "Short for --send '.*'",
		set: boolSetter(func(d *Options) *bool { return &d.hidden }), Alone: true,
	},
	{
		Name: "links", set: setLinks,
		Usage: "`ACTION` for a symbolic link that leaves its input directory: follow or skip (default: refuse the job)",
	},
	{
		Name: "encoding", set: setEncoding, Many: true, keyed: true,
		Usage: "Convert the text of an input to UTF-8, given `NAME=ENCODING`, such as data=windows-1252 (repeatable)",
	},
	{
		Name: "stdin", Usage: "Read stdin to its end, and pass it to the module's stdin (default: leave it unread)",
		set: setStdin, Alone: true,
	},
	{
		Name: "profile", Usage: "Show the time and cost of each kernel, the stalls and the share of Wasm",
		set: setProfile, Alone: true,
	},
	{
		Name: "public", Usage: "Store all inputs unencrypted, once for all tenants; anyone may then read them",
		set: boolSetter(func(d *Options) *bool { return &d.public }), Alone: true,
	},
	{
		Name: "no-hub", Usage: "Upload public weights too, instead of having the gateway fetch them from Hugging Face",
		set: boolSetter(func(d *Options) *bool { return &d.NoHub }), Alone: true,
	},
	{
		Name: "arg", Usage: "Pass `ARG` to the module; any arguments that follow '--' are appended (repeatable)",
		set: setArg, Many: true,
	},
	{
		Name: "env", Usage: "Set the environment variable `NAME=VALUE` (repeatable)", set: setEnv,
		Many: true, keyed: true,
	},
	{
		Name: "secret",
		Usage: "Add the secret `NAME=PATH`: the module sees the file PATH as /run/secrets/NAME, " +
			"and only the job's node can decrypt it (repeatable)",
		set: setSecret, Many: true, keyed: true,
	},
	{
		Name: "node", Usage: "Run only on `NODE` (see 'meshctl node status')",
		set: stringSetter(func(d *Options) *string { return &d.node }),
	},
	{
		Name: "label", Usage: "Attach the label `KEY=VALUE` to the job (repeatable)", set: setLabel,
		Many: true, keyed: true,
	},
	{
		Name:  "shards",
		Usage: "Run `N` independent tasks; each gets its number in the environment variable MESH_SHARD_INDEX",
		set:   setShards,
	},
	{
		Name: "pool",
		Usage: "Start `N` tasks that can exchange messages; " +
			"they run together, on separate nodes within --max-rtt of each other",
		set: setPool,
	},
	{
		Name:  "tier",
		Usage: "Service `TIER`: bronze, silver or gold; a higher tier can preempt a lower one (default: bronze)",
		set:   setTier,
	},
	{
		Name: "max-price", Usage: "Maximum price in `CREDITS` per GPU-hour of work (default: 0.50)",
		set: amountSetter(func(d *Options) *record.Amount { return &d.MaxPrice }),
	},
	{
		Name: "max-total",
		Usage: "Maximum total cost in `CREDITS`; this amount is held in escrow until the job ends " +
			"(default: one hour of work per task and GPU)",
		set: amountSetter(func(d *Options) *record.Amount { return &d.MaxTotal }),
	},
	{
		Name: "min-vram", Usage: "Minimum `SIZE` of the memory that a GPU offers, such as 21GiB on one of 24",
		set: sizeSetter(func(d *Options) *uint64 { return &d.Needs.VRAM }),
	},
	{
		Name: "gpus", Usage: "Give each task `N` GPUs of one node; --gpu and --min-vram apply to each (default: 1)",
		set: setGPUs,
	},
	{
		Name: "class",
		Usage: "Rank devices by their speed for the `CLASS` of kernels: memory, compute or mixed " +
			"(default: memory for generate, compute for finetune, otherwise mixed)",
		set: setClass,
	},
	{
		Name: "gpu", Usage: "Require a GPU whose name contains `MODEL`", set: stringSetter(func(d *Options) *string {
			return &d.Needs.Model
		}),
	},
	{
		Name: "region", Usage: "Require a node in `REGION`, and keep the job's data on gateways there",
		set: stringSetter(func(d *Options) *string {
			return &d.Needs.Region
		}),
	},
	{
		Name:  "near",
		Usage: "Prefer nodes near the gateway `NODE`, or near you with 'me'; --max-rtt then counts from there",
		set:   stringSetter(func(d *Options) *string { return &d.near }),
	},
	{Name: "max-rtt", Usage: "Maximum round-trip `TIME` between the gateway and the node, such as 50ms", set: setRTT},
	{
		Name: "min-reliability",
		Usage: "Require a reliability of `SCORE`, a cautious estimate of the share of tasks that a node finishes: " +
			"without a loss, 0.78 takes 10 tasks and 0.9 takes 25",
		set: setReliability,
	},
	{Name: "badge", Usage: "Require a node with at least this `BADGE`: verified, silver or gold", set: setBadge},
	{Name: "isolation", Usage: "Require at least this isolation `GRADE`: standard or strict", set: setIsolation},
	{Name: "provider", Usage: "Run only on the node or the owner's account `ID` (repeatable)", set: setProvider,
		Many: true},
	{
		Name:  "overflow",
		Usage: "`TIME` to wait for your own or reserved nodes before using others; 'never' uses no others (default: 30s)",
		set:   setOverflow,
	},
	{
		Name:  "delegate",
		Usage: "Use the gateway `NODE` as a standby, instead of up to two that are chosen for you (repeatable)",
		set:   setDelegate, Many: true,
	},
	{
		Name: "memory", Usage: "Memory limit `SIZE` per task (default: 1GiB)",
		set: sizeSetter(func(d *Options) *uint64 { return &d.Limits.Memory }),
	},
	{
		Name: "max-output", set: setMaxOutput,
		Usage: "Limit each task's files in /out, stdout and stderr to `SIZE` in all, within your storage quota " +
			"(default: 1GiB)",
	},
	{
		Name: "fuel", Usage: "Stop a task after it uses `N` units of fuel; one unit is about 1 ns of module code, " +
			"and time in kernels is not counted (default: no limit)",
		set: setFuel,
	},
	{Name: "timeout", Usage: "Stop a task that runs longer than `TIME` (default: 1h)", set: setTimeout},
	{Name: "retries", Usage: "Retry a task up to `N` times if its node is lost (default: 3)", set: setRetries},
	{
		Name:  "max-preemptions",
		Usage: "Let a higher tier preempt each task up to `N` times (default: 2); a team has no such limit",
		set:   setPreemptions,
	},
	{
		Name: "transcript", Usage: "Record inputs and device results for 'meshctl job replay'",
		set: boolSetter(func(d *Options) *bool { return &d.Record }), Alone: true,
	},
	{
		Name: "verify", Alone: true, set: boolSetter(func(d *Options) *bool { return &d.Verify }),
		Usage: "Recompute every task before returning its result, at twice the price (default: a free sample is " +
			"checked); a provider that appeals a failed check shows the keepers one kernel call's data",
	},
	{
		Name: "exact", Alone: true, set: boolSetter(func(d *Options) *bool { return &d.Exact }),
		Usage: "Run only on devices that compute the same bits as a CPU (default: others too, if no such device matches)",
	},
	{
		Name: "audit",
		Usage: "Set `WHO` may read and replay the job: self (you and your gateway), any (also the keepers, " +
			"who can reverse fraudulent payouts), a list of keeper IDs, or none (which also turns off checks)",
		set: setAudit,
	},
	{
		Name: "retention", set: setRetention,
		Usage: "`TIME` to keep outputs and logs after the job ends (default: 168h, and files until they are downloaded)",
	},
	{
		Name: "no-retention",
		Usage: "Erase every copy of the job's data once its outputs are delivered, " +
			"or else after --retention (default: 24h)",
		set: boolSetter(func(d *Options) *bool { return &d.NoRetention }), Alone: true,
	},
}

func optionNamed(name string) (option, bool) {
	for _, o := range Known {
		if o.Name == name {
			return o, true
		}
	}
	return option{}, false
}

// Merge returns the job file's settings, overridden by the flags. For a KEY=VALUE option a flag replaces only the
// same key; otherwise it replaces all of the option's values.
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

// Read builds a job's options from settings.
func Read(settings []Setting) (*Options, error) {
	d := &Options{Retries: 3, Preemptions: 2}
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
	for i := range d.Inputs {
		d.Inputs[i].Public = d.public
		d.Inputs[i].Send = d.send
		d.Inputs[i].Skip = d.skip
		d.Inputs[i].Hidden = d.hidden
		d.Inputs[i].Links = d.links
	}
	if d.NoRetention && (d.public || d.Audit == record.AuditAny) {
		return nil, term.Usage("meshctl submit --help",
			"--no-retention cannot be used with --public or with keepers in --audit, which need the data to be kept")
	}
	if d.Pool && d.Overflow != 0 {
		return nil, term.Usage("meshctl submit --help",
			"--overflow cannot be used with --pool, because a pool's nodes are always chosen by auction")
	}
	return d, nil
}
