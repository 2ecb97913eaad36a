package wire

// Context strings for sealed documents. They provide domain separation: a document sealed as a body cannot be opened
// as a manifest.
const (
	SealBody     = "idlemesh/body"
	SealManifest = "idlemesh/manifest"
	SealCause    = "idlemesh/cause" // an Error that says why a job failed
	SealSnapshot = "idlemesh/snapshot"
	// SealSecrets is the context prefix for secret files. The tenant's NodeID is appended, so that only that tenant's
	// jobs can read them.
	SealSecrets = "idlemesh/secrets/"
)
