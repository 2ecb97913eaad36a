package contract

// These codes identify the errors and the notices on which the Python package acts, whatever their wording.
const (
	CodeNotFinite     = "not_finite"     // a step would have made the state NaN or infinite
	CodeStorageQuota  = "storage_quota"  // the account cannot store so much on the gateway
	CodeRoutine       = "routine"        // a notice that explains no error
	CodeLeftoverFiles = "leftover_files" // earlier files of the output directory have moved to a subdirectory
	CodeHubFailed     = "hub_failed"     // weights are uploaded, because the gateway cannot fetch them
	CodeRejected      = "rejected"       // a check has rejected a result of an earlier job
	CodeProgress      = "progress"       // the text has a phase, the bytes that are done and their total
	CodeNotDurable    = "not_durable"    // the tensor service can run only as a chain of jobs
)

// CodePrefix starts the line of stderr on which the runner gives the code of its error.
const CodePrefix = "onnx: error code "

// If the environment variable MessagesVariable is "json", meshctl writes its error and its notices with a code to
// stderr as a JSON text sequence (RFC 7464): RecordSeparator, a Message and a newline.
const (
	MessagesVariable = "IDLEMESH_MESSAGES"
	RecordSeparator  = "\x1e"
)

// A Message is an error or a notice of meshctl.
type Message struct {
	IsError bool   `json:"is_error"`
	Code    string `json:"code"` // empty for an error that its exit code describes
	Text    string `json:"text"`
	Hint    string `json:"hint"`
}
