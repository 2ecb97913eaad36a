package catalogue

import (
	"idlemesh/gpu/model/llm"
	"idlemesh/ledger/record"
)

// EngineOptions say how replicas run a language model. The zero value holds the defaults.
type EngineOptions struct {
	KV            llm.KVType `json:"kv_type,omitempty"`
	NoSpeculation bool       `json:"no_speculation,omitempty"`
	// Draft is the GGUF file of a draft model for speculative decoding, or nil.
	Draft *File `json:"draft,omitempty"`
}

// An Origin says where the files of a published model are, in an entry that has no files of its own.
type Origin struct {
	Publisher record.NodeID `json:"publisher"`
	Name      string        `json:"name"`
	// Blobs holds the public blobs of the model's inputs. A language model is stored by layers.
	Blobs []record.Blob `json:"blobs"`
	// Footprint is set for a language model.
	Footprint llm.Footprint `json:"footprint,omitzero"`
}
