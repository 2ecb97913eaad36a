package job

import "idlemesh/gpu/internal/runner/contract"

// SourcesFile is the name of an input that only meshctl reads. It is a JSON list with a SourceFile for each file on the
// tenant's machine whose excerpts stand for files of the model's external data.
const SourcesFile = contract.SourcesFile

// A SourceFile is a file of weights, such as one in the format safetensors.
type SourceFile = contract.SourceFile
