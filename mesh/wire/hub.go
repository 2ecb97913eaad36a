package wire

import (
	"fmt"
	"io/fs"
	"regexp"

	"idlemesh/ledger/record"
)

// These limit a HubRequest.
const (
	MinHubBlob  = 64 << 10 // bytes; a smaller blob is not worth a request to the hub
	MaxHubParts = 4096
)

// A HubFile is a file of a model on Hugging Face. It names no host, because a gateway's operator chooses the hub.
type HubFile struct {
	Repository string `cbor:"1,keyasint" json:"repository"`
	Commit     string `cbor:"2,keyasint" json:"commit"`
	Path       string `cbor:"3,keyasint" json:"path"`
	// SHA256 is in hexadecimal. It may be empty, since it only lets a gateway notice another file before the download.
	SHA256 string `cbor:"4,keyasint,omitempty" json:"sha256"`
}

var (
	hubRepository = regexp.MustCompile(`^(\w[\w.-]{0,95}/)?\w[\w.-]{0,95}$`)
	hubCommit     = regexp.MustCompile(`^[0-9a-f]{40}$`)
	hubPath       = regexp.MustCompile(`^[\pL\pN_][\pL\pN_ .,+=@()/-]*$`)
	hubHash       = regexp.MustCompile(`^([0-9a-f]{64})?$`)
)

// Check returns an error unless the fields name exactly one file at one commit, and are safe to put into a URL.
func (f HubFile) Check() error {
	const maxPath = 1024
	switch {
	case !hubRepository.MatchString(f.Repository):
		return fmt.Errorf("invalid repository %.200q", f.Repository)
	case !hubCommit.MatchString(f.Commit):
		return fmt.Errorf("invalid commit %.80q", f.Commit)
	case len(f.Path) > maxPath || !hubPath.MatchString(f.Path) || !fs.ValidPath(f.Path):
		return fmt.Errorf("invalid path %.200q", f.Path)
	case !hubHash.MatchString(f.SHA256):
		return fmt.Errorf("invalid SHA-256 %.80q", f.SHA256)
	}
	return nil
}

// An Excerpt is a range of a file's bytes, such as one tensor.
type Excerpt struct {
	Offset int64 `cbor:"1,keyasint,omitempty"`
	Length int64 `cbor:"2,keyasint"`
	// Types, unless it is empty, says how to convert the range. It lists the type of the file's elements, followed by
	// one or two types to which they are converted in turn. A type is F32, F16 or BF16, and the last may be Q8_0.
	Types []string `cbor:"3,keyasint,omitempty"`
}

// A HubPart says how to make a blob from a file on the hub: take the excerpt, and encrypt it with the blob's key if
// there is one.
type HubPart struct {
	Excerpt Excerpt     `cbor:"1,keyasint"`
	Blob    record.Blob `cbor:"2,keyasint"`
}

// A HubRequest asks a gateway to make the blobs that it lacks from a public file, as if the caller had uploaded them.
type HubRequest struct {
	File  HubFile   `cbor:"1,keyasint"`
	Parts []HubPart `cbor:"2,keyasint"`
	// DryRun only asks whether the hub offers the file. The blobs then need no keys.
	DryRun bool `cbor:"3,keyasint,omitempty"`
}

// A HubProgress counts the bytes of the blobs that the gateway lacked. A gateway that has no hub sends none.
type HubProgress struct {
	Done  int64 `cbor:"1,keyasint,omitempty"`
	Total int64 `cbor:"2,keyasint,omitempty"`
}
