package contract

// The structs in this file are stored as JSON, and Python gets a TypedDict for each.

// A Division says how the ranks of a data-parallel job share its samples. It is the content of a DivisionFile.
type Division struct {
	Ranks int `json:"ranks"`
	// Owners holds the rank that runs each sample, or EveryRank.
	Owners []byte `json:"owners"`
	// Summed names the variables in which samples accumulate gradients.
	Summed []string `json:"summed"`
	// FromFirst names the other variables that a rank's own samples change, such as batch statistics. All ranks take
	// them from rank 0.
	FromFirst []string `json:"from_first"`
}

// A KeepPlan lists the points at which a job saves a checkpoint, and is the content of a KeepFile. Its real numbers are
// strings, because they need not be finite.
type KeepPlan struct {
	// Points are in the order of their field After.
	Points []KeepPoint `json:"points"`
	// Best holds, by name, the best mean that earlier jobs have reached.
	Best map[string]string `json:"best"`
}

// A KeepPoint is a moment at which the job saves its variables as a named checkpoint, replacing any of that name.
type KeepPoint struct {
	Name string `json:"name"`
	// After is the number of samples that have run at the point. It is at least 1, and may exceed the job's.
	After int `json:"after"`
	// Metric, unless it is empty, makes the job save at this point only if that metric's mean is the best so far for
	// the name.
	Metric  string `json:"metric"`
	Highest bool   `json:"highest"`
	// Start is the position of the first sample of the mean. Samples without the metric do not count.
	Start int `json:"start"`
	// Sum and Count are the weighted sum and the total weight of the mean's samples that earlier jobs have run.
	Sum   string `json:"sum"`
	Count int    `json:"count"`
}

// These limit a KeepPlan. A name is a directory on the tenant's machine, so it may not end with a dot or a space.
const (
	MaxKeepPoints      = 1 << 16
	MaxKeptNameBytes   = 128
	KeptNameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-. "
)

// A SourceFile is an item of the list in a SourcesFile.
type SourceFile struct {
	Path string `json:"path"`
	// Size and Modified describe the file at the time when its excerpts were compared with the model's weights.
	Size     int64 `json:"size"`
	Modified int64 `json:"modified_unix_ns"`
	// Repository, Commit, Name and SHA256 locate the file on Hugging Face. They are empty for any other file.
	Repository string `json:"repository"`
	Commit     string `json:"commit"`
	Name       string `json:"name"`
	SHA256     string `json:"sha256"`
	// Excerpts holds the content of each location of external data that this file stands for.
	Excerpts map[string]Excerpt `json:"excerpts"`
}

// An Excerpt is a range of a file, and the types through which it is converted. See wire.Excerpt.
type Excerpt struct {
	Offset int64    `json:"offset"`
	Length int64    `json:"length"`
	Types  []string `json:"types"`
}
