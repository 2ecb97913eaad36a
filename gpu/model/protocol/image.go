package protocol

// MaxPixelBytes limits the pixels of one request's images. A server lets the unfinished requests of a replica have
// MaxHeldPixelBytes together, which bounds the module's memory.
const MaxPixelBytes, MaxHeldPixelBytes = 64 << 20, 128 << 20

// MaxImages limits the images of one request.
const MaxImages = 100

// An Image describes an image of a Request.
//
// Pixels do not fit in a message. They travel ahead of their request, in Starts with its ID that PixelPart makes. The
// parts join to the RGB bytes of all images, row by row. A request that only counts tokens needs none.
type Image struct {
	_             struct{} `cbor:",toarray"`
	Width, Height int      // of the original
	// Resized says that the pixels have the size First of the image's imageproc.Plan.
	Resized   bool
	LowDetail bool
}

// pixelMark starts a part of pixels. No CBOR item starts with it, so a module that predates images refuses the part.
const pixelMark = 0xff

// PixelPart returns a Start that carries pixels for a later request.
func PixelPart(id uint64, pixels []byte) Start {
	return Start{ID: id, Request: append([]byte{pixelMark}, pixels...)}
}

// Pixels returns the argument of PixelPart, or false if s holds a request.
func (s Start) Pixels() ([]byte, bool) {
	if len(s.Request) == 0 || s.Request[0] != pixelMark {
		return nil, false
	}
	return s.Request[1:], true
}
