package chattemplate

import "strings"

// imageMark surrounds an image within the content of a message. It is not valid UTF-8, so no JSON string has it.
const imageMark = "\xff\x00"

// Image returns what stands for an image within the Content of a Message. Because it is a part of the text, it keeps
// its place when messages are joined or reordered. The source is any UTF-8 text, and comes back in Prepared.Images.
func Image(source string) string { return imageMark + source + imageMark }

// HasImages reports whether the content includes an Image.
func (m Message) HasImages() bool { return strings.Contains(m.Content, imageMark) }

func imagesOf(messages []Message) (sources []string) {
	for _, m := range messages {
		for i, piece := range strings.Split(m.Content, imageMark) {
			if i%2 == 1 {
				sources = append(sources, piece)
			}
		}
	}
	return sources
}

// outlineContent replaces each text of a message with a marker, and keeps the places of its images.
func (m Message) outlineContent(mark func() string) string {
	pieces := strings.Split(m.Content, imageMark)
	for i, piece := range pieces {
		pieces[i] = ""
		if i%2 == 0 && piece != "" {
			pieces[i] = mark()
		}
	}
	return strings.Join(pieces, imageMark)
}

// templateContent returns a string, or a list of parts as the processors of transformers pass it to a template.
func (m Message) templateContent() any {
	if !m.asParts && !m.HasImages() {
		return m.Content
	}
	var parts []map[string]string
	for i, piece := range strings.Split(m.Content, imageMark) {
		if i%2 == 1 {
			parts = append(parts, map[string]string{"type": "image"})
		} else if piece != "" || m.Content == "" {
			parts = append(parts, map[string]string{"type": "text", "text": piece})
		}
	}
	return parts
}
