package catalogue

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"

	"idlemesh/gpu/model/llm"
	"idlemesh/gpu/model/lora"
)

// ConvertAdapter returns the path of an adapter in the format of finetune, for the GGUF model at a path. The source may
// also be a directory that peft has saved, or the weights in it, which are then converted to a file under Downloads.
func (c Catalogue) ConvertAdapter(source, model string) (string, error) {
	dir := source
	if filepath.Base(source) == lora.PEFTWeights {
		dir = filepath.Dir(source)
	}
	var files openFiles
	defer files.close()
	config, noConfig := files.open(filepath.Join(dir, lora.PEFTConfig))
	if info, err := os.Stat(source); err != nil || !info.IsDir() && noConfig != nil {
		return source, err
	}
	weights, noWeights := files.open(filepath.Join(dir, lora.PEFTWeights))
	if err := cmp.Or(noConfig, noWeights); err != nil {
		return "", fmt.Errorf("adapter: %w: %v", lora.ErrFormat, err)
	}
	base, err := files.readGGUF(model)
	if err != nil {
		return "", err
	}
	a, err := llm.ReadPEFT(base, weights, config)
	if err != nil {
		return "", err
	}
	return c.store("adapter.safetensors", a.Write)
}
