package servecmd

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"idlemesh/cli/internal/serving/openai"
	"idlemesh/cli/internal/serving/web"
	"idlemesh/cli/internal/term"
	"idlemesh/gpu/model/protocol"
)

var (
	// BMP and TIFF cannot be decoded. They are here to be refused, because a model would invent their content.
	imageExtension = regexp.MustCompile(`(?i)\.(jpe?g|png|webp|gif|heic|heif|avif|bmp|tiff?)\b`)
	explicitPath   = regexp.MustCompile(`^(\.\.?|~|[A-Za-z]:)?[/\\]`)
	shellEscape    = regexp.MustCompile(`\\(.)`)
)

// cutImagePaths removes the paths of existing image files from a text. A path may have spaces, and may be quoted or
// escaped as terminals do for a dropped file. It also returns the words that look like such a path but name no file.
func cutImagePaths(text string) (rest string, paths, missing []string) {
	const maxPath, boundaries = 1024, " \t\n\"'("
	from := 0
	for _, match := range imageExtension.FindAllStringIndex(text, -1) {
		path, end := "", match[1]
		start := max(from, end-maxPath)
		for ; start < match[0]; start++ {
			if start == 0 || strings.Contains(boundaries, text[start-1:start]) {
				if path = existingFile(text[start:end]); path != "" {
					break
				}
			}
		}
		if path == "" {
			missing = append(missing, text[strings.LastIndexAny(text[:end], boundaries)+1:end])
			continue
		}
		if start > from && end < len(text) && text[start-1] == text[end] && strings.Contains(`"'`, text[end:end+1]) {
			start, end = start-1, end+1
		}
		rest, paths, from = rest+strings.TrimRight(text[from:start], " "), append(paths, path), end
	}
	return strings.TrimSpace(rest + text[from:]), paths, missing
}

func existingFile(path string) string {
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(path, "~/") {
		path = filepath.Join(home, path[2:])
	}
	for _, path := range []string{path, shellEscape.ReplaceAllString(path, "$1")} {
		if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
			return path
		}
	}
	return ""
}

// attachImages returns a prompt that starts with the images whose paths the user has typed. Piped text and messages of
// several lines attach none, because a pasted document must not be able to send the user's files to a provider.
func (ch *chat) attachImages(prompt, typed string) (string, error) {
	text, paths, missing := cutImagePaths(typed)
	if ch.model.Images == nil {
		for _, path := range paths {
			ch.State("warning", term.Clean(ch.model.Name+" takes no images, so it sees only the name of "+path))
		}
		return prompt, nil
	}
	if strings.Contains(typed, "\n") {
		for _, path := range paths {
			ch.State("warning", term.Clean(path)+" is not attached, because the message has several lines")
		}
		return prompt, nil
	}
	for _, word := range missing {
		if explicitPath.MatchString(word) {
			return "", term.Usage("check the path", "run: there is no image file %s", term.Clean(word))
		}
		ch.State("warning", term.Clean(word)+" is not a file, so the model sees only that name")
	}
	if len(paths) == 0 {
		return prompt, nil
	}
	images := ""
	for _, path := range paths {
		url, err := dataURL(path)
		if err != nil {
			return "", term.Usage("", "run: %v", err)
		}
		ch.State("image", term.Clean(path))
		images += openai.ImageContent(url)
	}
	piped := strings.TrimPrefix(strings.TrimSpace(prompt), strings.TrimSpace(typed))
	return images + cmp.Or(strings.TrimSpace(text+piped), defaultImagePrompt), nil
}

// addImages gives a request the pixels of its images.
func (ch *chat) addImages(ctx context.Context, r *protocol.Request, sources []string) error {
	err := openai.AddImages(ctx, &ch.model, r, sources)
	if refusal, ok := errors.AsType[*web.Error](err); ok && refusal.Code == "context_length_exceeded" {
		return errTooLong
	} else if ok {
		return term.Usage("", "run: %s", refusal.Message)
	}
	return err
}
