package wire

// Context strings for sealed documents. They provide domain separation: a document sealed as a body cannot be opened
// as a manifest.
const (
	SealBody     = "idlemesh/body"
	SealManifest = "idlemesh/manifest"
	SealCause    = "idlemesh/cause" // an Error that says why a job failed
	SealSnapshot = "idlemesh/snapshot"
	// SealSecrets, followed by the tenant's NodeID, is the context for named secret files that only that tenant's
	// jobs may read.
	SealSecrets = "idlemesh/secrets/"
)
