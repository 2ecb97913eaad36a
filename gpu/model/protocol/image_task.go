package protocol

// An ImageRequest asks an exported pipeline for one image. It has no defaults.
type ImageRequest struct {
	_                      struct{} `cbor:",toarray"`
	Prompt, NegativePrompt string
	Width, Height, Steps   int
	Guidance               float64
	Seed                   uint64
}

// An ImageResult answers an ImageRequest.
type ImageResult struct {
	_   struct{} `cbor:",toarray"`
	RGB []byte   // three bytes for each pixel, row by row
	// Flagged says that the pipeline's safety checker has replaced the image by a black one.
	Flagged bool
	Notes   ImageNotes
}

// ImageNotes says which parts of an ImageRequest a pipeline has not used.
type ImageNotes struct {
	_ struct{} `cbor:",toarray"`
	// These fields hold the number of tokens after which a text encoder has cut a text, or zero.
	PromptCutAt, NegativeCutAt int
	NegativeUnused             bool
}
