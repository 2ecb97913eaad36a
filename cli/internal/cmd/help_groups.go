package cmd

// A helpGroup is a heading in a help text, with the space-separated names of the commands or flags below it.
type helpGroup struct{ title, names string }

// The overview describes the everyday commands, and only names the others.
var (
	everydayCommands = []helpGroup{
		{"Run jobs and models", "submit job run models serve account mesh"},
		{"Sell idle time", "setup node dashboard"},
	}
	otherCommands = []helpGroup{
		{"Jobs and modules", "batch call data new module dev"},
		{"Prices and money", "market ledger exchange key"},
		{"This machine", "doctor bench alerts completion version"},
	}
)

// superseded maps the commands that help does not list to their successors. The reference still has them, because each
// can do something that its successor cannot.
var superseded = map[string]string{
	"meshctl ledger balance": "meshctl account show",
	"meshctl models ask":     "meshctl run",
}

var (
	replicaFlagGroups = []helpGroup{
		{"HTTP access", "http-host http-cert http-origin public-metrics"},
		{"Price", "tier max-price max-total"},
		{"Placement", "gpu region provider"},
		{"Trust and privacy", "min-reliability badge isolation audit retention"},
		{"Development", "module trace"},
	}
	nodeFlagGroups = []helpGroup{
		{"Roles", "provider gateway keeper auditor witness"},
		{"Provider limits", "slots cpu-memory task-memory snapshot-every"},
		{"Gateway and keeper", "quota backup backup-every raft-timeout"},
		{"Network", "listen listen-tcp http-host http-cert public-metrics"},
		{"Kubernetes", "kubelet kube-node"},
		{"Development", "owner"},
	}
)

// flagGroups holds the less common flags of the commands that have many. A command need not have every flag of a group.
var flagGroups = map[string][]helpGroup{
	"meshctl submit": {
		{"Inputs", "send skip hidden links encoding"},
		{"Module", "arg env stdin secret label service pool profile"},
		{"Price", "tier max-price"},
		{"Placement", "gpu gpus class region near max-rtt node provider overflow delegate"},
		{"Limits", "memory max-output fuel retries max-preemptions"},
		{"Trust and privacy", "verify min-reliability badge isolation transcript audit public retention no-retention"},
	},
	"meshctl batch": append([]helpGroup{
		{"Image generation", "size steps guidance negative-prompt seed"},
	}, replicaFlagGroups...),
	"meshctl run":            replicaFlagGroups,
	"meshctl serve":          replicaFlagGroups,
	"meshctl models publish": replicaFlagGroups,
	"meshctl node run":       nodeFlagGroups,
	"meshctl node install":   nodeFlagGroups,
	"meshctl models add": {
		{"Speed and memory", "batch cache kv-type draft no-speculation"},
		{"Other models than language models", "pooling memory"},
	},
	"meshctl ledger query": {
		{"More filters", "author lease hash from"},
		{"Source", "dir mesh at"},
	},
}
