package servecmd

import (
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"

	"idlemesh/cli/internal/serving/openai"
)

const defaultImagePrompt = "Describe this image."

// imageContent returns the content of a chat message that has image files, followed by a text.
func imageContent(text string, paths ...string) (parts []map[string]any, err error) {
	for _, path := range paths {
		url, err := dataURL(path)
		if err != nil {
			return nil, err
		}
		parts = append(parts, map[string]any{"type": "image_url", "image_url": map[string]string{"url": url}})
	}
	return append(parts, map[string]any{"type": "text", "text": text}), nil
}

func dataURL(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, openai.MaxImageFileBytes+1))
	if len(data) > openai.MaxImageFileBytes {
		return "", fmt.Errorf("%s exceeds %d MiB; compress or shrink it", path, openai.MaxImageFileBytes>>20)
	}
	return "data:" + http.DetectContentType(data) + ";base64," + base64.StdEncoding.EncodeToString(data), err
}
